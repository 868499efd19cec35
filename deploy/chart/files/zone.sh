#!/bin/sh
# Writes the value of the label $LABEL of the machine $NODE into a configuration file, as the server's zone.
set -eu
host=$KUBERNETES_SERVICE_HOST
case $host in *:*) host="[$host]" ;; esac
about=$(printf 'Authorization: Bearer %s\n' "$(cat /run/api/token)" |
    curl --silent --show-error --fail --max-time 30 --noproxy '*' --cacert /run/api/ca.crt --header @- \
        "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/nodes/$NODE?pretty=true")
# With pretty=true, each label has a line of its own. No label may contain a quote.
zone=$(printf '%s\n' "$about" | awk -F '"' -v label="$LABEL" '$2 == label { print $4; exit }')
if [ -z "$zone" ]; then
    echo "The machine $NODE has no label $LABEL: add the label, or change zones.label in the chart's values." >&2
    exit 1
fi
echo "zone $zone" >/run/zone/zone.conf
