{{- if and .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "sluicemq.fullname" . | quote }}
  labels:
    {{- include "sluicemq.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- include "sluicemq.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "sluicemq.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
{{- end }}
