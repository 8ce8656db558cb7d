# Installs Helm and Kubernetes' schemas for the scenarios of the chart; source this file first.
# shellcheck shell=bash
KUBERNETES=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scenarios/openapi/lib.sh
source "$KUBERNETES/../openapi/lib.sh"
HELM_VERSION=4.2.0
cache=${XDG_CACHE_HOME:-$HOME/.cache}/troupe

# Both scenarios may begin at once.
mkdir -p "$cache"
exec 9>"$cache/kubernetes.lock"
flock 9
if [ -z "${HELM:-}" ] && command -v micromamba >/dev/null; then
    folder=$cache/helm-$HELM_VERSION
    if [ ! -e "$folder/complete" ]; then
        rm -rf "$folder"
        micromamba create --yes --quiet --channel conda-forge --prefix "$folder" "kubernetes-helm=$HELM_VERSION"
        touch "$folder/complete"
    fi
    HELM=$folder/bin/helm
fi
if ! HELM=$(command -v "${HELM:-helm}"); then
    step "WARNING: the chart was NOT tested, because neither helm nor micromamba is installed"
    exit 0
fi
PYTHON=$(virtual_environment "$KUBERNETES/requirements.txt")/bin/python
exec 9>&-
export HELM PYTHONUNBUFFERED=1

# STORY: runs a function of stories.py, in a directory and a network of its own.
run_with_pods() (
    flags=-rn
    ! unshare -n true 2>/dev/null || flags=-n
    unshare "$flags" true || fail "this scenario needs namespaces; run it as root, or allow user namespaces"
    mkdir "$1"
    cd "$1" || exit
    unshare "$flags" "$PYTHON" "$KUBERNETES/stories.py" "$1"
)
