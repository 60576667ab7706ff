# The ConfigMaps are mounted as directories, so the running broker sees changes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluicemq.fullname" . | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
data:
  broker.yaml: |
    {{- toYaml .Values.configuration | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluicemq.fullname" . }}-policies
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
data: {{- include "sluicemq.stringMap" .Values.policies | nindent 2 }}
{{- if gt (int .Values.replicaCount) 1 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sluicemq.fullname" . }}-nodes
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
data:
  nodes: {{ include "sluicemq.nodes" . | quote }}
{{- end }}
