{{- $name := include "sluicemq.fullname" . }}
{{- $ports := .Values.service.ports }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
  annotations: {{- include "sluicemq.stringMap" .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "sluicemq.selector" . | nindent 4 }}
  ports:
    - {name: amqp, port: {{ $ports.amqp }}, targetPort: amqp}
    - {name: http-stats, port: {{ $ports.manager }}, targetPort: http-stats}
    {{- if .Values.auth.tls.enabled }}
    - {name: amqp-tls, port: {{ $ports.amqpTls }}, targetPort: amqp-tls}
    - {name: https-stats, port: {{ $ports.managerTls }}, targetPort: https-stats}
    {{- end }}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: {{ $ports.metrics }}, targetPort: metrics}
    {{- end }}
---
# Gives each pod a DNS name. Pods that are not ready are included, because nodes must reach each
# other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "sluicemq.selector" . | nindent 4 }}
  ports:
    - {name: dist, port: {{ $ports.dist }}, targetPort: dist}
    - {name: amqp, port: {{ $ports.amqp }}, targetPort: amqp}
