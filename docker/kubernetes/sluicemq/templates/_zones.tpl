{{/*
Where a node gets its zone: `label` of its pod, which Kubernetes 1.35 and later copy from the machine,
or a `lookup` of the machine. Nothing for a single node, or if the user sets node.zone.
*/}}
{{- define "sluicemq.zoneSource" -}}
{{- $isSet := include "sluicemq.optional" (list . "configuration.node.zone") -}}
{{- range .Values.extraEnvVars }}{{ $isSet = or $isSet (eq .name "SLUICEMQ__NODE__ZONE") }}{{ end -}}
{{- if and (gt (int .Values.replicaCount) 1) (not $isSet) -}}
{{- ternary "lookup" "label" (eq (toString .Values.zoneLookup) "true") -}}
{{- end -}}
{{- end -}}

{{/* The lookup has a container of its own, so that the broker gets no token. */}}
{{- define "sluicemq.zoneContainer" -}}
- name: zone
  image: {{ include "sluicemq.image" . }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  securityContext: {{- include "sluicemq.securityContext" (list . .Values.containerSecurityContext) | nindent 4 }}
  command: ["/bin/sh", "-c"]
  args:
    - read -r SLUICECTL_ACCESS_TOKEN </etc/sluicemq-api/token; export SLUICECTL_ACCESS_TOKEN;
      exec /usr/bin/sluicectl --ca /etc/sluicemq-api/ca.crt
      cluster kubernetes-zone "$MACHINE" >/etc/sluicemq-zone/zone
  env:
    - {name: SLUICECTL_URL, value: "https://kubernetes.default.svc:443"}
    - name: MACHINE
      valueFrom:
        fieldRef: {fieldPath: spec.nodeName}
  resources: {{- toYaml .Values.resources | nindent 4 }}
  volumeMounts:
    - {name: sluicemq-api, mountPath: /etc/sluicemq-api, readOnly: true}
    - {name: sluicemq-zone, mountPath: /etc/sluicemq-zone}
{{- end -}}

{{- define "sluicemq.zoneVolumes" -}}
- name: sluicemq-zone
  emptyDir: {}
- name: sluicemq-api
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 600}
      - configMap: {name: kube-root-ca.crt}
{{- end -}}
