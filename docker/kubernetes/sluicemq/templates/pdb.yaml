{{- $replicas := int .Values.replicaCount }}
{{- if and .Values.pdb.create (gt $replicas 1) }}
{{- $minAvailable := include "sluicemq.text" .Values.pdb.minAvailable }}
{{- $maxUnavailable := include "sluicemq.text" .Values.pdb.maxUnavailable }}
{{- if and $minAvailable $maxUnavailable }}
{{- fail "pdb.minAvailable and pdb.maxUnavailable are both set; set only one of them" }}
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "sluicemq.fullname" . | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
spec:
  {{- if $minAvailable }}
  minAvailable: {{ $minAvailable }}
  {{- else }}
  {{- /* A group of three members can spare one, however many pods there are. Two can spare none. */}}
  maxUnavailable: {{ $maxUnavailable | default (ternary "0" "1" (eq $replicas 2)) }}
  {{- end }}
  selector:
    matchLabels: {{- include "sluicemq.selector" . | nindent 6 }}
{{- end }}
