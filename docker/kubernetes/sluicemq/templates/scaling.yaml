{{- /*
The cluster resizes itself. Where Helm sees a shrink coming, the job `check` only refuses one that
would leave queues behind. If it fails, Helm leaves the release as it was.
*/}}
{{- $name := include "sluicemq.fullname" . }}
{{- $auth := .Values.auth }}
{{- $scaling := .Values.scaling | default dict }}
{{- $timeout := int ($scaling.timeoutSeconds | default 3600) }}
{{- $wanted := int .Values.replicaCount }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $current := int (dig "spec" "replicas" 0 $installed) }}
{{- /* Going to no pods and back only stops and starts the cluster. */}}
{{- $isResized := and $current $wanted (ne $current $wanted) }}
{{- if and $isResized (eq (min $current $wanted) 1) }}
{{- fail (printf "replicaCount cannot change from %d to %d, because one pod is a standalone broker; install a second release, and move there with `sluicectl migrate`" $current $wanted) }}
{{- end }}
{{- if and $isResized (lt $wanted $current) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # A failed job stays, because its log has the reason.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $timeout }}
  template:
    metadata:
      # Not the brokers' labels, which the Services select.
      labels:
        app.kubernetes.io/name: {{ $name }}-scaling
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "sluicemq.pullSecrets" . | nindent 6 }}
      securityContext: {{- include "sluicemq.securityContext" (list . .Values.podSecurityContext) | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- include "sluicemq.stringMap" . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: sluicectl
          image: {{ include "sluicemq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "sluicemq.securityContext" (list . .Values.containerSecurityContext) | nindent 12 }}
          command: [/usr/bin/sluicectl, --timeout, "{{ $timeout }}", cluster, resize, check]
          args: [{{ include "sluicemq.nodes" . | quote }}]
          env:
            - {name: SLUICECTL_URL, value: "http://{{ include "sluicemq.serviceWith" (list . "http-stats") }}:{{ .Values.service.ports.manager }}{{ include "sluicemq.pathPrefix" . }}"}
            - {name: SLUICECTL_USER, value: {{ include "sluicemq.string" ($scaling.username | default $auth.username) }}}
            - name: SLUICECTL_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "sluicemq.string" ($scaling.existingPasswordSecret | default $auth.existingPasswordSecret | default $name) }}
                  key: {{ include "sluicemq.string" $auth.existingSecretPasswordKey }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
{{- end }}
