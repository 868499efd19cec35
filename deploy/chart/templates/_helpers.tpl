{{/* The name of all objects. A release of a parent chart has objects of its own. */}}
{{- define "larder.name" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if .Chart.IsRoot }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{/* A parameter's value. YAML reads an unquoted yes as true, and Helm would print a large number as 1e+06. */}}
{{- define "larder.value" -}}
{{- if kindIs "bool" . }}{{ ternary "yes" "no" . }}{{ else if kindIs "float64" . }}{{ int64 . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{/* A size such as 1.5gb in MiB, rounded up. */}}
{{- define "larder.megabytes" -}}
{{- $size := include "larder.value" . | lower }}
{{- if not (regexMatch "^[0-9]+([.][0-9]+)? *([kmgt]i?)?b?$" $size) }}
{{- fail (printf "disk.maxdisk: %s is no size such as 100gb" $size) }}
{{- end }}
{{- $unit := get (dict "" 1 "k" 1024 "m" 1048576 "g" 1073741824 "t" 1099511627776) (regexFind "[kmgt]" $size) }}
{{- divf (mulf (regexFind "^[0-9.]+" $size) $unit) 1048576 | ceil | int64 }}
{{- end }}

{{/* The labels and annotations of an object, with the common ones. Takes root, labels, annotations, and indent if not 2. */}}
{{- define "larder.metadata" -}}
{{- with merge dict (.labels | default dict) (.root.Values.commonLabels | default dict) }}
{{- dict "labels" . | toYaml | nindent ($.indent | default 2) }}
{{- end }}
{{- with merge dict (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
{{- dict "annotations" . | toYaml | nindent ($.indent | default 2) }}
{{- end }}
{{- end }}

{{/* What all pods have in common. Takes root, and as own the values of a kind of pod that replace the general ones. */}}
{{- define "larder.pod" -}}
{{- $values := .root.Values }}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* OpenShift gives each namespace its own range of groups, refuses any other, and chooses the fsGroup itself. */}}
{{- if not (.root.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- $_ := set $security "fsGroup" 10001 }}
{{- end -}}
# The variables of Services would begin with LARDER_, like the variables of parameters.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- mergeOverwrite $security (omit ($values.podSecurityContext | default dict) "enabled") | toYaml | nindent 2 }}
{{- with concat ($values.imagePullSecrets | default list) (($values.global).imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get ($.own | default dict) $field | default (get $values $field) }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "larder.container" -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  {{- mergeOverwrite $security (omit (.Values.securityContext | default dict) "enabled") | toYaml | nindent 2 }}
{{- end }}

{{/* The volume with which a container asks the API server, as the service account of its pod. */}}
{{- define "larder.apiVolume" -}}
- name: api
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
{{- end }}

{{/* The command that runs a script of files/, which may call the function of files/api.sh. Takes root and file. */}}
{{- define "larder.script" -}}
- sh
- -c
- {{ print (.root.Files.Get "files/api.sh") (.root.Files.Get .file) | replace "\r" "" | toYaml | indent 2 | trim }}
{{- end }}

{{- define "larder.shrinkAdvice" -}}
servers: remove only one server at a time, and keep three, or keys become unavailable. For a single server, restore a backup into a new release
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
storageClassName: {{ eq . "-" | ternary "" . | quote }}
{{- end }}
resources:
  requests: {storage: {{ .size | quote }}}
{{- end }}
