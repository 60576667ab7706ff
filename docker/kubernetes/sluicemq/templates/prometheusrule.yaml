{{- if and .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled (eq "true" (include "sluicemq.optional" (list $ "metrics.prometheusRule.enabled"))) }}
{{- /* The Prometheus Operator names a job after its Service. */}}
{{- $job := include "sluicemq.serviceWith" (list . "metrics") }}
{{- $own := printf "job=%q,namespace=%q" $job .Release.Namespace }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "sluicemq.fullname" . | quote }}
  labels:
    {{- include "sluicemq.labels" . | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}
    {{- include "sluicemq.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- $groups := (.Files.Get "alerts.yaml" | fromYaml).groups }}
    {{- range $groups }}
    {{- range .rules }}
    {{- /* Each metric gets this release's labels before its own, so that no other release matches. */}}
    {{- $expr := replace `{job="sluicemq"}` "" .expr }}
    {{- $expr = regexReplaceAll `\b(up|(?:rabbitmq|sluicemq)_\w+)\b(?:\{([^}]*)\})?` $expr (printf "${1}{%s,${2}}" $own) }}
    {{- $_ := set . "expr" (replace ",}" "}" $expr) }}
    {{- end }}
    {{- end }}
    {{- toYaml $groups | nindent 4 }}
    - name: sluicemq-pods
      rules:
        # A pod without an address is not a target, so SluiceMQNodeDown cannot report it.
        - alert: SluiceMQPodsMissing
          expr: (count(up{ {{- $own -}} }) or vector(0)) < {{ int .Values.replicaCount }}
          for: 5m
          labels: {severity: critical, job: {{ quote $job }}, namespace: {{ quote .Release.Namespace }}}
          annotations:
            summary: Prometheus does not find all pods of {{ include "sluicemq.fullname" . }}; run kubectl get pods
{{- end }}
