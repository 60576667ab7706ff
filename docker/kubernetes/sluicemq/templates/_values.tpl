{{/*
Helm parses values as YAML 1.1 and keeps numbers as floats, so 20260101 would print as
2.0260101e+07. These helpers turn such values into the strings that Kubernetes expects.
*/}}

{{/* A scalar as unquoted text. Null becomes the empty string. */}}
{{- define "sluicemq.text" -}}
{{- if kindIs "string" . -}}
{{- . -}}
{{- else if not (kindIs "invalid" .) -}}
{{- toJson . -}}
{{- end -}}
{{- end -}}

{{/* A scalar as a quoted YAML string. */}}
{{- define "sluicemq.string" -}}
{{- include "sluicemq.text" . | quote -}}
{{- end -}}

{{/* A map of labels or annotations, with every value as a string. Null entries are left out. */}}
{{- define "sluicemq.stringMap" -}}
{{- $strings := dict -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $strings $key (include "sluicemq.text" $value) -}}
{{- end -}}
{{- end -}}
{{- toYaml $strings -}}
{{- end -}}

{{/* A list of environment variables, with every literal value as a string. */}}
{{- define "sluicemq.environment" -}}
{{- $variables := list -}}
{{- range $variable := deepCopy . -}}
{{- if hasKey $variable "value" -}}
{{- $_ := set $variable "value" (include "sluicemq.text" $variable.value) -}}
{{- end -}}
{{- $variables = append $variables $variable -}}
{{- end -}}
{{- toYaml $variables -}}
{{- end -}}

{{/*
A password as text; takes (list NAME VALUE). Refuses what YAML parsing may have altered: booleans,
fractions, and numbers with more digits than a float keeps.
*/}}
{{- define "sluicemq.credential" -}}
{{- $value := index . 1 -}}
{{- $text := include "sluicemq.text" $value -}}
{{- if and $text (not (kindIs "string" $value)) (not (regexMatch "^[0-9]{1,15}$" $text)) -}}
{{- fail (printf "%s is neither a string nor a whole number of at most 15 digits; put it in quotes, or use --set-string" (first .)) -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{/*
The scalar at a dotted path as text, or nothing; takes (list ROOT PATH). In values for an earlier
chart, the maps on the way may be missing or of another type.
*/}}
{{- define "sluicemq.optional" -}}
{{- $value := (first .).Values -}}
{{- range splitList "." (last .) -}}
{{- $value = get (ternary $value dict (kindIs "map" $value)) . -}}
{{- end -}}
{{- include "sluicemq.text" $value -}}
{{- end -}}

{{/* Not empty if the configuration leaves a key to the chart; takes (list ROOT SECTION KEY). */}}
{{- define "sluicemq.isUnset" -}}
{{- $section := get ((first .).Values.configuration | default dict) (index . 1) -}}
{{- if not (and (kindIs "map" $section) (hasKey $section (index . 2))) -}}
true
{{- end -}}
{{- end -}}
