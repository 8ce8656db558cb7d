# Installs Helm and Kubernetes' schemas for the scenarios of the chart; source this file first.
# shellcheck shell=bash
KUBERNETES=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scenarios/openapi/lib.sh
source "$KUBERNETES/../openapi/lib.sh"
cache=${XDG_CACHE_HOME:-$HOME/.cache}/troupe

# Debian has no package of Helm. conda-forge's takes seconds to install, and a build takes minutes.
install_helm() {
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --channel conda-forge --prefix "$1" kubernetes-helm=4.2.0
    else
        step "building Helm, once"
        CGO_ENABLED=0 GOBIN=$1/bin go install helm.sh/helm/v4/cmd/helm@v4.3.3
    fi
}

# Both scenarios may begin at once.
mkdir -p "$cache"
exec 9>"$cache/kubernetes.lock"
flock 9
if ! HELM=$(command -v helm); then
    folder=$cache/helm-4
    if [ ! -e "$folder/complete" ]; then
        rm -rf "$folder"
        install_helm "$folder" || fail "cannot install Helm; install helm, micromamba, or Go"
        touch "$folder/complete"
    fi
    HELM=$folder/bin/helm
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
