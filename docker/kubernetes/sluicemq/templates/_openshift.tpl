{{- define "sluicemq.openShiftMode" -}}
{{- include "sluicemq.optional" (list $ "global.compatibility.openshift.adaptSecurityContext") | default "disabled" -}}
{{- end -}}

{{/* A security context, without ids where OpenShift assigns them; takes (list ROOT CONTEXT). */}}
{{- define "sluicemq.securityContext" -}}
{{- $mode := include "sluicemq.openShiftMode" (first .) -}}
{{- $isDetected := (first .).Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if or (eq $mode "force") (and (eq $mode "auto") $isDetected) -}}
{{- omit (last . | default dict) "runAsUser" "runAsGroup" "fsGroup" | toYaml -}}
{{- else -}}
{{- toYaml (last .) -}}
{{- end -}}
{{- end -}}
