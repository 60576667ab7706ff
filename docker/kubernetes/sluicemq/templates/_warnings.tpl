{{/* One line for each value that has no effect. */}}
{{- define "sluicemq.ignoredValues" -}}
{{- range include "sluicemq.unknownKeys" . | splitList " " | compact }}
WARNING: {{ . }} is not a value of this chart and has no effect; `helm show values` lists them.
{{- end -}}
{{- $replicas := int .Values.replicaCount -}}
{{- /* Settings that the pod's environment overrides, each with the value that controls it. */ -}}
{{- $overridden := dict
  "auth.default_user" "auth.username"
  "auth.default_password" "auth.password"
  "listeners.amqp" "service.ports.amqp"
  "listeners.management" "service.ports.manager"
  "listeners.metrics" "service.ports.metrics"
  "node.data_dir" "persistence"
  "policies.path" "policies"
  "shutdown.drain_timeout" "terminationGracePeriodSeconds" -}}
{{- if gt $replicas 1 -}}
{{- $overridden = merge $overridden (dict
  "cluster.node" "replicaCount"
  "cluster.nodes" "replicaCount"
  "cluster.target_nodes_file" "replicaCount"
  "cluster.secret" "auth.erlangCookie"
  "listeners.cluster" "service.ports.dist") -}}
{{- end -}}
{{- if .Values.auth.tls.enabled -}}
{{- $overridden = merge $overridden (dict
  "listeners.amqps" "service.ports.amqpTls"
  "listeners.management_tls" "service.ports.managerTls"
  "tls.certificate" "auth.tls.existingSecret"
  "tls.private_key" "auth.tls.existingSecret") -}}
{{- end -}}
{{- range $setting, $value := $overridden -}}
{{- $path := splitList "." $setting -}}
{{- if hasKey (get ($.Values.configuration | default dict) (first $path) | default dict) (last $path) }}
WARNING: configuration.{{ $setting }} has no effect; use the chart value {{ $value }}.
{{- end -}}
{{- end -}}
{{- range $file, $_ := .Values.policies -}}
{{- if not (or (hasSuffix ".yaml" $file) (hasSuffix ".yml" $file)) }}
WARNING: the broker does not read the policy file {{ $file }}; give it a name that ends in .yaml.
{{- end -}}
{{- end -}}
{{- if not (has (.Values.podAntiAffinityPreset | default "none") (list "soft" "hard" "none")) }}
WARNING: podAntiAffinityPreset {{ .Values.podAntiAffinityPreset }} has no effect; use soft, hard or "".
{{- end -}}
{{- if not (has (include "sluicemq.openShiftMode" .) (list "auto" "force" "disabled")) }}
WARNING: global.compatibility.openshift.adaptSecurityContext has no effect; use auto, force or disabled.
{{- end -}}
{{- range list "podSecurityContext" "containerSecurityContext" "livenessProbe" "readinessProbe" -}}
{{- if hasKey (get $.Values . | default dict) "enabled" }}
WARNING: {{ . }}.enabled has no effect, because Kubernetes has no such field; remove it.
{{- end -}}
{{- end -}}
{{- with .Values -}}
{{- if and .zoneLookup $replicas (not (include "sluicemq.zoneSource" $)) }}
WARNING: zoneLookup has no effect on a single node, or if node.zone is set.
{{- end -}}
{{- if and .persistence.existingClaim (or (gt $replicas 1) (not .persistence.enabled)) }}
WARNING: persistence.existingClaim has no effect; it needs persistence.enabled and replicaCount 1.
{{- end -}}
{{- if and .service.loadBalancerSourceRanges (ne (toString .service.type) "LoadBalancer") }}
WARNING: service.loadBalancerSourceRanges has no effect; it needs service.type LoadBalancer.
{{- end -}}
{{- if and (eq "false" (include "sluicemq.optional" (list $ "networkPolicy.allowExternal"))) (ne "true" (include "sluicemq.optional" (list $ "networkPolicy.enabled"))) }}
WARNING: networkPolicy.allowExternal has no effect; it needs networkPolicy.enabled.
{{- end -}}
{{- if and (.metrics.serviceMonitor).enabled (not .metrics.enabled) }}
WARNING: metrics.serviceMonitor has no effect; it needs metrics.enabled.
{{- end -}}
{{- if and (eq "true" (include "sluicemq.optional" (list $ "metrics.prometheusRule.enabled"))) (not (.metrics.serviceMonitor).enabled) }}
WARNING: metrics.prometheusRule has no effect; it needs metrics.serviceMonitor.enabled.
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Those lines, and one for each value that gives less protection or availability than it suggests. */}}
{{- define "sluicemq.warnings" -}}
{{- include "sluicemq.ignoredValues" . -}}
{{- if and (include "sluicemq.isExternal" .) (include "sluicemq.publishes" (list . "metrics")) }}
WARNING: the {{ .Values.service.type }} Service publishes the metrics port, which needs no login; set service.metricsPortEnabled to false.
{{- end -}}
{{- if eq (int .Values.replicaCount) 2 }}
WARNING: two nodes have no majority while either is stopped; use one node, or three or more.
{{- end -}}
{{- end -}}
