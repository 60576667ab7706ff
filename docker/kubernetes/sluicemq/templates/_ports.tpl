{{/* Not empty if the main Service can be reached from outside the Kubernetes cluster. */}}
{{- define "sluicemq.isExternal" -}}
{{- if has (toString .Values.service.type) (list "LoadBalancer" "NodePort") }}true{{ end -}}
{{- end -}}

{{/*
The ports of the main Service, as a YAML list. A port stays unless its switch is false, because
`helm upgrade --reuse-values` from an earlier chart leaves the switches unset. The metrics need no
login, so an external Service has them only on request.
*/}}
{{- define "sluicemq.servicePorts" -}}
{{- $service := .Values.service -}}
{{- $tls := .Values.auth.tls.enabled -}}
{{- $metrics := $service.metricsPortEnabled -}}
{{- if kindIs "invalid" $metrics }}{{ $metrics = not (include "sluicemq.isExternal" .) }}{{ end -}}
{{- range list
  (dict "name" "amqp" "key" "amqp" "switch" $service.portEnabled "exists" true)
  (dict "name" "http-stats" "key" "manager" "switch" $service.managerPortEnabled "exists" true)
  (dict "name" "amqp-tls" "key" "amqpTls" "switch" $service.tlsPortEnabled "exists" $tls)
  (dict "name" "https-stats" "key" "managerTls" "switch" $service.managerTlsPortEnabled "exists" $tls)
  (dict "name" "metrics" "key" "metrics" "switch" $metrics "exists" .Values.metrics.enabled) -}}
{{- if and .exists (ne (toString .switch) "false") }}
- {name: {{ .name }}, port: {{ get $service.ports .key }}, targetPort: {{ .name }}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the main Service has a port; takes (list ROOT PORT_NAME). */}}
{{- define "sluicemq.publishes" -}}
{{- range include "sluicemq.servicePorts" (first .) | fromYamlArray -}}
{{- if eq .name (last $) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* The name of the Service that has the port http-stats or metrics; takes (list ROOT PORT_NAME). */}}
{{- define "sluicemq.serviceWith" -}}
{{- include "sluicemq.fullname" (first .) }}{{ if not (include "sluicemq.publishes" .) }}-internal{{ end -}}
{{- end -}}

{{/*
The networks to which metrics show names. Pods can have any address, so all are trusted while only the
Kubernetes cluster reaches the port. Otherwise they are the broker's defaults, and the two reserved ranges that
clusters also use for pods.
*/}}
{{- define "sluicemq.metricsTrustedNetworks" -}}
{{- if and (include "sluicemq.isExternal" .) (include "sluicemq.publishes" (list . "metrics")) -}}
127.0.0.0/8,::1,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,169.254.0.0/16,fc00::/7,fe80::/10,198.18.0.0/15,240.0.0.0/4
{{- else -}}
0.0.0.0/0,::/0
{{- end -}}
{{- end -}}
