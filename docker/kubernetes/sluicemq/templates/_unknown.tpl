{{/*
The keys of each map whose keys the chart defines. A template can read neither values.yaml nor
values.schema.json, so docker/kubernetes/test checks that the three agree.
*/}}
{{- define "sluicemq.knownKeys" -}}
"": [strictValues, global, image, replicaCount, scaling, nameOverride, fullnameOverride, clusterDomain,
  auth, configuration, policies, policySecret,
  extraEnvVars, extraVolumes, extraVolumeMounts, service, networkPolicy,
  persistence, resources, preStopSeconds, quorumWaitSeconds, terminationGracePeriodSeconds,
  podManagementPolicy, podAntiAffinityPreset, affinity, nodeSelector, tolerations,
  topologySpreadConstraints, priorityClassName, podAnnotations, podLabels, pdb, podSecurityContext,
  containerSecurityContext, livenessProbe, readinessProbe, metrics, zoneLookup]
global: [storageClass, compatibility]
global.compatibility: [openshift]
global.compatibility.openshift: [adaptSecurityContext]
image: [repository, tag, pullPolicy, pullSecrets]
scaling: [username, existingPasswordSecret, timeoutSeconds, noticeSeconds]
auth: [username, password, existingPasswordSecret, existingSecretPasswordKey, erlangCookie,
  existingErlangSecret, existingSecretErlangKey, previousErlangCookie,
  existingSecretPreviousErlangKey, tls]
auth.tls: [enabled, existingSecret]
service: [type, ports, annotations, loadBalancerSourceRanges, portEnabled, tlsPortEnabled,
  managerPortEnabled, managerTlsPortEnabled, metricsPortEnabled]
service.ports: [amqp, amqpTls, manager, managerTls, metrics, dist]
networkPolicy: [enabled, allowExternal, extraIngress]
persistence: [enabled, existingClaim, storageClass, ignoreGlobalStorageClass, accessModes, size]
pdb: [create, maxUnavailable, minAvailable]
metrics: [enabled, serviceMonitor, prometheusRule]
metrics.serviceMonitor: [enabled, interval, labels]
metrics.prometheusRule: [enabled, labels]
{{- end -}}

{{/* The paths of unknown keys, separated by spaces. Their values may be secret, and are left out. */}}
{{- define "sluicemq.unknownKeys" -}}
{{- $unknown := list -}}
{{- $isSubchart := contains "/charts/" .Template.BasePath -}}
{{- range $parent, $known := include "sluicemq.knownKeys" . | fromYaml -}}
{{- $map := $.Values -}}
{{- range splitList "." $parent | compact -}}
{{- $map = get (ternary $map dict (kindIs "map" $map)) . | default dict -}}
{{- end -}}
{{- /* A scalar or a list in place of the map is reported under the map's own path. */ -}}
{{- $map = ternary $map (dict "" $map) (kindIs "map" $map) -}}
{{- range $key, $value := $map -}}
{{- $path := list $parent $key | compact | join "." -}}
{{- /* A parent chart shares its global values, and switches this chart with `enabled`. */ -}}
{{- $isOfParent := and $isSubchart (or (hasPrefix "global" $parent) (eq $path "enabled")) -}}
{{- /* `helm upgrade --reuse-values` keeps this default of chart 0.5.0. The schema allows it too. */ -}}
{{- $isLeftOver := and (eq $path "scaling.runJobs") (not $value) -}}
{{- if not (or (has $key $known) $isOfParent $isLeftOver (kindIs "invalid" $value)) -}}
{{- $unknown = append $unknown (regexReplaceAll "[^\\w.-]" $path "_" | trunc 100) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- sortAlpha $unknown | join " " -}}
{{- end -}}

{{/*
A variable that passes the first 20 unknown keys to the broker as settings. It does not know them
either, so it reports each in its log and in `sluicectl doctor`. Of the two variables that can hold
settings, this takes one that extraEnvVars leaves free.
*/}}
{{- define "sluicemq.unknownKeysVariable" -}}
{{- $keys := include "sluicemq.unknownKeys" . | splitList " " | compact -}}
{{- $free := list "RABBITMQ_SERVER_START_ARGS" "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS" -}}
{{- range .Values.extraEnvVars }}{{ $free = without $free .name }}{{ end -}}
{{- if and $keys $free -}}
- {name: {{ first $free }}, value: "-rabbit{{ range first (chunk 20 $keys) }} helm_values.{{ . }} unknown{{ end }}"}
{{- end -}}
{{- end -}}
