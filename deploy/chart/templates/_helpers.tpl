{{/* The name of all objects. A release of a parent chart has objects of its own. */}}
{{- define "larder.name" -}}
{{- if .Chart.IsRoot }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{/* A parameter's value. YAML reads an unquoted yes as true, and Helm would print a large number as 1e+06. */}}
{{- define "larder.value" -}}
{{- if kindIs "bool" . }}{{ ternary "yes" "no" . }}{{ else if kindIs "float64" . }}{{ int64 . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{/* What the pods of servers and of backups have in common. */}}
{{- define "larder.pod" -}}
# The variables of Services would begin with LARDER_, like the variables of parameters.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "larder.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "larder.secretMounts" -}}
- {name: secrets, mountPath: /etc/larder, readOnly: true}
{{- if .Values.tls.secret }}
- {name: tls, mountPath: /etc/larder-tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "larder.secretVolumes" -}}
- name: secrets
  secret: {secretName: {{ .Values.secret | default (include "larder.name" .) | quote }}, defaultMode: 0440}
{{- with .Values.tls.secret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}

{{/* The flags with which a command such as `larder backup` logs in. Like servers, it checks only a certificate's CA. */}}
{{- define "larder.login" -}}
--password-file /etc/larder/client.pass
{{- if .Values.tls.secret }} --tls --any-name --cacert /etc/larder-tls/ca.crt
{{- if .Values.tls.authClients }} --cert /etc/larder-tls/tls.crt --key /etc/larder-tls/tls.key{{ end }}
{{- end }}
{{- end }}

{{/* The spec of a volume claim, from values with a size and a className. */}}
{{- define "larder.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size | quote }}}
{{- end }}
