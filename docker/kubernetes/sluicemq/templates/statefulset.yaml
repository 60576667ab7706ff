{{- $name := include "sluicemq.fullname" . }}
{{- $ports := .Values.service.ports }}
{{- $auth := .Values.auth }}
{{- $clustered := gt (int .Values.replicaCount) 1 }}
{{- $grace := int .Values.terminationGracePeriodSeconds }}
{{- $waits := add (include "sluicemq.quorumWaitSeconds" .) (include "sluicemq.handoverSeconds" .) }}
{{- $zoneSource := include "sluicemq.zoneSource" . }}
{{- if and $clustered (eq (toString .Values.podManagementPolicy) "OrderedReady") }}
{{- fail "podManagementPolicy OrderedReady cannot start a cluster, because the first pod is not ready without the others; use Parallel" }}
{{- end }}
{{- if and .Values.strictValues (include "sluicemq.ignoredValues" .) }}
{{- fail (print "strictValues refuses these values:" (include "sluicemq.ignoredValues" . | replace "WARNING: " "- ")) }}
{{- end }}
{{- $existingClaim := and (not $clustered) .Values.persistence.existingClaim }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- include "sluicemq.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "sluicemq.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- include "sluicemq.stringMap" . | nindent 8 }}
        {{- end }}
      {{- /* Some settings need a restart. Policies reload live, so they have no checksum. */}}
      {{- $checksum := dict "checksum/configuration" (toYaml .Values.configuration | sha256sum) }}
      {{- $annotations := mergeOverwrite $checksum (.Values.podAnnotations | default dict) }}
      annotations: {{- include "sluicemq.stringMap" $annotations | nindent 8 }}
    spec:
      {{- include "sluicemq.pullSecrets" . | nindent 6 }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $grace $waits }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ include "sluicemq.string" . }}
      {{- end }}
      securityContext: {{- include "sluicemq.securityContext" (list . .Values.podSecurityContext) | nindent 8 }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if eq (toString .Values.podAntiAffinityPreset) "hard" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "sluicemq.selector" . | nindent 18 }}
      {{- else if eq (toString .Values.podAntiAffinityPreset) "soft" }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "sluicemq.selector" . | nindent 20 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- include "sluicemq.stringMap" . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- else }}
      {{- if $clustered }}
      # A required constraint would exclude machines without the label.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "sluicemq.selector" . | nindent 14 }}
      {{- end }}
      {{- end }}
      {{- if eq $zoneSource "lookup" }}
      serviceAccountName: {{ $name | quote }}
      initContainers: {{- include "sluicemq.zoneContainer" . | nindent 8 }}
      {{- end }}
      containers:
        - name: sluicemq
          image: {{ include "sluicemq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "sluicemq.securityContext" (list . .Values.containerSecurityContext) | nindent 12 }}
          {{- if $clustered }}
          # The node number is the pod's ordinal, the last part of its name, plus one.
          # Images up to 0.3 would refuse the two newer settings.
          command: ["/bin/sh", "-c"]
          args:
            - export SLUICEMQ__CLUSTER__NODE=$((${HOSTNAME##*-} + 1));
              {{- if eq $zoneSource "lookup" }}
              read -r SLUICEMQ__NODE__ZONE </etc/sluicemq-zone/zone; export SLUICEMQ__NODE__ZONE;
              {{- end }}
              case `/usr/bin/sluicemq --version` in "sluicemq 0."[123].*)
              unset SLUICEMQ__NODE__ZONE SLUICEMQ__CLUSTER__TARGET_NODES_FILE;; esac;
              exec /usr/bin/sluicemq --config /etc/sluicemq/broker.yaml
          {{- end }}
          {{- with include "sluicemq.text" .Values.policySecret }}
          envFrom:
            - secretRef: {name: {{ . | quote }}}
          {{- end }}
          env:
            {{- /* Server-side apply refuses a repeated name, so extraEnvVars replaces ours. */}}
            {{- $replaced := dict }}
            {{- range .Values.extraEnvVars }}{{ $_ := set $replaced (toString .name) true }}{{ end }}
            {{- range include "sluicemq.brokerVariables" . | fromYamlArray }}
            {{- if not (hasKey $replaced .name) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- include "sluicemq.environment" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: amqp, containerPort: {{ $ports.amqp }}}
            - {name: http-stats, containerPort: {{ $ports.manager }}}
            - {name: metrics, containerPort: {{ $ports.metrics }}}
            - {name: dist, containerPort: {{ $ports.dist }}}
            {{- if $auth.tls.enabled }}
            - {name: amqp-tls, containerPort: {{ $ports.amqpTls }}}
            - {name: https-stats, containerPort: {{ $ports.managerTls }}}
            {{- end }}
          livenessProbe:
            httpGet: {path: /healthz/live, port: metrics}
            {{- $liveness := deepCopy (.Values.livenessProbe | default dict) }}
            {{- if $waits }}
            {{- /* A broker that hangs is restarted without the extra time for the waits. */}}
            {{- $liveness = merge $liveness (dict "terminationGracePeriodSeconds" (max 1 $grace)) }}
            {{- end }}
            {{- with $liveness }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          readinessProbe:
            httpGet: {path: /healthz/ready, port: metrics}
            {{- with .Values.readinessProbe }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command:
                  - /bin/sh
                  - -c
                  - |-
                    {{- include "sluicemq.preStop" . | nindent 20 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sluicemq}
            - {name: configuration, mountPath: /etc/sluicemq, readOnly: true}
            - {name: policies, mountPath: /etc/sluicemq-policies, readOnly: true}
            {{- if include "sluicemq.text" .Values.policySecret }}
            - {name: sluicemq-secrets, mountPath: /etc/sluicemq-secrets, readOnly: true}
            {{- end }}
            {{- if $clustered }}
            - {name: sluicemq-nodes, mountPath: /etc/sluicemq-nodes, readOnly: true}
            {{- end }}
            {{- if eq $zoneSource "lookup" }}
            - {name: sluicemq-zone, mountPath: /etc/sluicemq-zone, readOnly: true}
            {{- end }}
            {{- if $auth.tls.enabled }}
            - {name: tls, mountPath: /etc/sluicemq-tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: configuration
          configMap: {name: {{ $name | quote }}}
        - name: policies
          configMap: {name: {{ $name }}-policies}
        {{- with include "sluicemq.text" .Values.policySecret }}
        - name: sluicemq-secrets
          secret: {secretName: {{ . | quote }}}
        {{- end }}
        {{- if $clustered }}
        - name: sluicemq-nodes
          configMap: {name: {{ $name }}-nodes}
        {{- end }}
        {{- if eq $zoneSource "lookup" }}
        {{- include "sluicemq.zoneVolumes" . | nindent 8 }}
        {{- end }}
        {{- if $auth.tls.enabled }}
        - name: tls
          secret: {secretName: {{ required "auth.tls.enabled needs a certificate; set auth.tls.existingSecret to the Secret that holds it" $auth.tls.existingSecret | include "sluicemq.string" }}}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- else if $existingClaim }}
        - name: data
          persistentVolumeClaim: {claimName: {{ include "sluicemq.string" $existingClaim }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if and .Values.persistence.enabled (not $existingClaim) }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- $ignoresGlobal := eq (toString .Values.persistence.ignoreGlobalStorageClass) "true" }}
        {{- $globalClass := ternary "" (include "sluicemq.optional" (list $ "global.storageClass")) $ignoresGlobal }}
        {{- with .Values.persistence.storageClass | default $globalClass }}
        storageClassName: {{ include "sluicemq.string" . }}
        {{- end }}
        resources:
          requests: {storage: {{ include "sluicemq.string" .Values.persistence.size }}}
  {{- end }}

{{- /* The variables that the chart gives the broker, as a list. */}}
{{- define "sluicemq.brokerVariables" }}
{{- $name := include "sluicemq.fullname" . }}
{{- $ports := .Values.service.ports }}
{{- $auth := .Values.auth }}
{{- $clustered := gt (int .Values.replicaCount) 1 }}
{{- $zoneSource := include "sluicemq.zoneSource" . }}
            - {name: RABBITMQ_DEFAULT_USER, value: {{ include "sluicemq.string" $auth.username }}}
            - name: RABBITMQ_DEFAULT_PASS
              valueFrom:
                secretKeyRef:
                  name: {{ include "sluicemq.string" ($auth.existingPasswordSecret | default $name) }}
                  key: {{ include "sluicemq.string" $auth.existingSecretPasswordKey }}
            {{- if $clustered }}
            # From a ConfigMap, so that scaling restarts no pod.
            - name: SLUICEMQ__CLUSTER__NODES
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-nodes, key: nodes}
            - {name: SLUICEMQ__CLUSTER__TARGET_NODES_FILE, value: /etc/sluicemq-nodes/nodes}
            {{- if eq $zoneSource "label" }}
            - name: SLUICEMQ__NODE__ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
            - {name: SLUICEMQ__LISTENERS__CLUSTER, value: "{{ $ports.dist }}"}
            - name: SLUICEMQ__CLUSTER__SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "sluicemq.string" ($auth.existingErlangSecret | default $name) }}
                  key: {{ include "sluicemq.string" $auth.existingSecretErlangKey }}
            {{- if or $auth.existingSecretPreviousErlangKey (include "sluicemq.text" $auth.previousErlangCookie) }}
            - name: SLUICEMQ__CLUSTER__PREVIOUS_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "sluicemq.string" (and $auth.existingSecretPreviousErlangKey $auth.existingErlangSecret | default $name) }}
                  key: {{ include "sluicemq.string" ($auth.existingSecretPreviousErlangKey | default "previous-erlang-cookie") }}
                  # The key is removed before the last pod that names it is replaced.
                  optional: {{ not $auth.existingSecretPreviousErlangKey }}
            {{- end }}
            {{- end }}
            - {name: SLUICEMQ__SHUTDOWN__DRAIN_TIMEOUT, value: "{{ include "sluicemq.drainSeconds" . }}s"}
            - {name: SLUICEMQ__LISTENERS__AMQP, value: "{{ $ports.amqp }}"}
            - {name: SLUICEMQ__LISTENERS__MANAGEMENT, value: "{{ $ports.manager }}"}
            - {name: SLUICEMQ__LISTENERS__METRICS, value: "{{ $ports.metrics }}"}
            - {name: SLUICECTL_URL, value: "http://127.0.0.1:{{ $ports.manager }}{{ include "sluicemq.pathPrefix" . }}"}
            - {name: SLUICECTL_HEALTH_URL, value: "http://127.0.0.1:{{ $ports.metrics }}"}
            - {name: SLUICEMQ__POLICIES__PATH, value: /etc/sluicemq-policies}
            {{- if include "sluicemq.isUnset" (list . "management" "metrics_trusted_networks") }}
            - {name: SLUICEMQ__MANAGEMENT__METRICS_TRUSTED_NETWORKS, value: {{ include "sluicemq.metricsTrustedNetworks" . | quote }}}
            {{- end }}
            {{- if and (eq (toString $auth.password) "guest") (include "sluicemq.isUnset" (list . "auth" "guest_from_private_networks")) }}
            - {name: SLUICEMQ__AUTH__GUEST_FROM_PRIVATE_NETWORKS, value: "true"}
            {{- end }}
            {{- if $auth.tls.enabled }}
            - {name: SLUICEMQ__LISTENERS__AMQPS, value: "{{ $ports.amqpTls }}"}
            - {name: SLUICEMQ__LISTENERS__MANAGEMENT_TLS, value: "{{ $ports.managerTls }}"}
            - {name: SLUICEMQ__TLS__CERTIFICATE, value: /etc/sluicemq-tls/tls.crt}
            - {name: SLUICEMQ__TLS__PRIVATE_KEY, value: /etc/sluicemq-tls/tls.key}
            {{- end }}
            {{- with include "sluicemq.unknownKeysVariable" . }}
            {{ . }}
            {{- end }}
{{- end }}
