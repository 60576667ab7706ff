{{- if eq "true" (include "sluicemq.optional" (list $ "networkPolicy.enabled")) }}
{{- $name := include "sluicemq.fullname" . }}
{{- $ports := .Values.service.ports }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "sluicemq.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "sluicemq.selector" . | nindent 14 }}
    - ports: [{port: {{ $ports.manager }}}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}-scaling
              app.kubernetes.io/instance: {{ .Release.Name | quote }}
    {{- range include "sluicemq.servicePorts" . | fromYamlArray }}
    {{- if ne .name "metrics" }}
    - ports: [{port: {{ .port }}}]
      {{- if eq (toString $.Values.networkPolicy.allowExternal) "false" }}
      from: [{podSelector: {matchLabels: { {{- $name }}-client: "true"}}}]
      {{- end }}
    {{- end }}
    {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: {{ $ports.metrics }}}]
      from: [{namespaceSelector: {}}]
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
