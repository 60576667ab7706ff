{{/* One line for each value that has no effect or gives less availability than it suggests. */}}
{{- define "sluicemq.warnings" -}}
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
{{- if eq $replicas 2 }}
WARNING: two nodes have no majority while either is stopped; use one node, or three or more.
{{- end -}}
{{- end -}}
