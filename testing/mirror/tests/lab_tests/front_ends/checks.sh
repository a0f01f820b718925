# Shared by the scripts in this directory, which run on drbd0.
set -eE -o pipefail
trap 'echo "failed: $BASH_COMMAND"; crm_mon -1r' ERR

# shows PATTERN COMMAND...: the command succeeds, and its output matches.
shows() {
    local pattern=$1 output; shift
    output=$("$@" 2>&1) && grep -qE -- "$pattern" <<< "$output" || { echo "$*: expected $pattern in: $output"; false; }
}
lacks() {
    local pattern=$1 output; shift
    output=$("$@" 2>&1) && ! grep -qE -- "$pattern" <<< "$output" || { echo "$*: unexpected $pattern in: $output"; false; }
}
refused() { ! "$@" || { echo "$*: not refused"; false; }; }
eventually() {
    local end=$((SECONDS + 60))
    until "$@" > /dev/null 2>&1 || ((SECONDS > end)); do sleep 0.2; done
    ((SECONDS <= end)) || "$@"
}

# runs RESOURCE NODE...: once the cluster is idle, the resource runs on just these nodes.
runs() {
    local resource=$1; shift
    crm_resource --wait --timeout 120
    shows "^$*\$" echo $(crm_resource --locate --quiet --resource "$resource" | sort)
}
serves() { runs WebSite "$1"; shows 'My Test Site - DRBD' curl -sS -m 10 http://172.16.16.99/index.html; }
