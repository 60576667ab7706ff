{{/*
A pod stops in four steps: the preStop hook sleeps, waits for a handover if the cluster shrinks, and
waits for quorum, and the broker drains after SIGTERM. The pod's grace period covers all four.
*/}}

{{/*
The longest wait for quorum, in seconds. It is 0 when replica groups have fewer than three members:
their majority needs every member, so the wait could never succeed.
*/}}
{{- define "sluicemq.quorumWaitSeconds" -}}
{{- $cluster := get (.Values.configuration | default dict) "cluster" | default dict -}}
{{- $members := min (int .Values.replicaCount) (int ($cluster.group_size | default 3)) -}}
{{- /* `helm upgrade --reuse-values` from chart 0.1.0 leaves the value unset. */ -}}
{{- $seconds := include "sluicemq.text" .Values.quorumWaitSeconds | default "300" -}}
{{- if not (regexMatch "^(0|[1-9][0-9]{0,8})$" $seconds) -}}
{{- fail (printf "quorumWaitSeconds is %s; set a whole number of seconds from 0 (no wait) to 999999999" $seconds) -}}
{{- end -}}
{{- ternary $seconds "0" (ge $members 3) -}}
{{- end -}}

{{/* How long a changed ConfigMap may take to reach the first pod, in seconds. */}}
{{- define "sluicemq.noticeSeconds" -}}
{{- $seconds := include "sluicemq.optional" (list . "scaling.noticeSeconds") | default "90" -}}
{{- if not (regexMatch "^(0|[1-9][0-9]{0,3})$" $seconds) -}}
{{- fail (printf "scaling.noticeSeconds is %s; set a whole number of seconds from 0 to 9999" $seconds) -}}
{{- end -}}
{{- $seconds -}}
{{- end -}}

{{/* The longest wait for that notice and a handover, in seconds. No pod can leave a cluster of two. */}}
{{- define "sluicemq.handoverSeconds" -}}
{{- $timeout := int (include "sluicemq.optional" (list . "scaling.timeoutSeconds")) | default 3600 -}}
{{- ternary (add $timeout (include "sluicemq.noticeSeconds" .)) 0 (gt (int .Values.replicaCount) 2) -}}
{{- end -}}

{{/* The time that the broker gets after SIGTERM. It ends five seconds before SIGKILL. */}}
{{- define "sluicemq.drainSeconds" -}}
{{- max 1 (sub (int .Values.terminationGracePeriodSeconds) (add (int .Values.preStopSeconds) 5)) -}}
{{- end -}}

{{/*
The preStop script.

The sleep lets Services stop routing new clients to the pod. The quorum check comes last, so that
it also sees a pod that began to stop shortly before this one.

Kubernetes tells a pod neither why it stops, nor of later changes to its ConfigMaps. So the node
learns of a smaller size from the nodes that stay, and allows for their delay. The first three pods
need not, because the quorum check protects the only shrink that is left, to two.

A pod after the third gets scaling.noticeSeconds to finish its start. After a quick rollback the cluster
never admits it, and it would wait for a majority until the quorum check ends.

The check fails when its time is up, or at once if the broker does not run.
Kubernetes reports that as a FailedPreStopHook event and then sends SIGTERM.
*/}}
{{- define "sluicemq.preStop" -}}
sleep {{ include "sluicemq.text" .Values.preStopSeconds | default "0" }}
{{- with int (include "sluicemq.handoverSeconds" .) }}
{{- $first := ternary 2 3 (eq (include "sluicemq.quorumWaitSeconds" $) "0") }}
notice=$((${HOSTNAME##*-} < {{ $first }} ? 0 : {{ include "sluicemq.noticeSeconds" $ }}))
tries=$notice
until [ $notice = 0 ] || sluicectl list_vhosts >/dev/null; do
  [ $((tries -= 1)) -gt 0 ] || exit 1
  sleep 1
done
sluicectl --timeout {{ . }} cluster resize await-handover --notice $notice
{{- end }}
{{- with int (include "sluicemq.quorumWaitSeconds" .) }}
exec rabbitmq-upgrade await_online_quorum_plus_one --timeout {{ . }}
{{- end }}
{{- end -}}
