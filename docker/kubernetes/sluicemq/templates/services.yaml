{{- $name := include "sluicemq.fullname" . }}
{{- $ports := .Values.service.ports }}
{{- if include "sluicemq.servicePorts" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
  annotations: {{- include "sluicemq.stringMap" .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "sluicemq.selector" . | nindent 4 }}
  {{- if and (eq (toString .Values.service.type) "LoadBalancer") .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml .Values.service.loadBalancerSourceRanges | nindent 4 }}
  {{- end }}
  ports: {{- include "sluicemq.servicePorts" . | trim | nindent 4 }}
{{- end }}
{{- $manager := not (include "sluicemq.publishes" (list . "http-stats")) }}
{{- $metrics := and .Values.metrics.enabled (not (include "sluicemq.publishes" (list . "metrics"))) }}
{{- if or $manager $metrics }}
---
# The ports that the main Service leaves out, and that the scaling job and Prometheus need.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-internal
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
spec:
  selector: {{- include "sluicemq.selector" . | nindent 4 }}
  ports:
    {{- if $manager }}
    - {name: http-stats, port: {{ $ports.manager }}, targetPort: http-stats}
    {{- end }}
    {{- if $metrics }}
    - {name: metrics, port: {{ $ports.metrics }}, targetPort: metrics}
    {{- end }}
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
