#!/usr/bin/env bash
# Installs the programs that the tests need, below target/ where they work from there. Repeating it is quick.
#
# Leaves out what needs a missing package manager or missing rights. The runner then skips these tests.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin:/sbin:$PWD/target/debian/usr/bin:$PWD/target/debian/usr/sbin

# Debian packages for the system, as PROGRAM:PACKAGE or FILE:PACKAGE. None of them starts a service.
SYSTEM=(
    /usr/include/stdio.h:libc6-dev cadaver:cadaver cc:gcc curl:curl file:file git:git go:golang-go
    ip:iproute2 javac:default-jdk-headless lftp:lftp litmus:litmus mkfs.ext4:e2fsprogs mmdebstrap:mmdebstrap
    mount.davfs:davfs2 ncftpput:ncftp node:nodejs npm:npm openssl:openssl pgrep:procps php:php-cli python3:python3
    runc:runc sftp:openssh-client skopeo:skopeo sshd:openssh-server sshfs:sshfs strip:binutils
    systemd-nspawn:systemd-container unzip:unzip
    7z:p7zip-full gpg:gnupg oathtool:oathtool sq:sq zip:zip /usr/share/doc/libclamav12/copyright:libclamav12
    # It takes half the CPU time of the whole browser.
    chromium-headless-shell:chromium-headless-shell
)
# Debian packages for target/debian. Installed in the system, the servers among them would start as services.
UNPACKED=(
    nginx:nginx pebble:pebble promtool:prometheus rclone:rclone shellcheck:shellcheck umoci:umoci
    proftpd:proftpd-core "$PWD/target/debian/usr/lib/proftpd/mod_tls.so:proftpd-mod-crypto"
    pure-ftpd:pure-ftpd pure-pw:pure-ftpd-common vsftpd:vsftpd
    clamd:clamav-daemon
)
# The static packages include those of another architecture.
[ -z "${FILEGRID_DIST:-}" ] || UNPACKED+=(qemu-aarch64-static:qemu-user-static)
# Debian has no packages of these.
CONDA=(actionlint docker-compose etcd garage kubernetes-client kubernetes-server minio-server)
# The provider is installed in target/conda/plugins.
CONDA+=(opentofu terraform-provider-restapi)

sudo=()
[ "$EUID" = 0 ] || sudo=(sudo)

# Sets `packages` to the packages of the missing programs. Fails if there are none.
find_missing() {
    local entry
    packages=()
    for entry in "$@"; do
        case $entry in
        /*) [ -e "${entry%:*}" ] ;;
        *) hash "${entry%:*}" 2>/dev/null ;;
        esac || packages+=("${entry##*:}")
    done
    ((${#packages[@]} > 0))
}

# Updates the lists of apt once. Fails without apt, or without the right to use it.
update_lists() {
    if [ -z "${can_use_apt:-}" ]; then
        can_use_apt=false
        if hash apt-get 2>/dev/null && "${sudo[@]}" true; then
            can_use_apt=true
            "${sudo[@]}" apt-get update -q
        fi
    fi
    $can_use_apt
}

install_in_system() {
    find_missing "$@" || return 0
    echo "Installing Debian packages: ${packages[*]}"
    if ! update_lists; then
        echo "Cannot install them: this needs apt-get, and root or sudo" >&2
        return
    fi
    if [[ " ${packages[*]} " == *" openssh-server "* ]]; then
        # The tests start servers of their own. This file keeps the one of the system from opening port 22.
        "${sudo[@]}" install -D /dev/null /etc/ssh/sshd_not_to_be_run
    fi
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends "${packages[@]}"
}

unpack() {
    find_missing "$@" || return 0
    # The present lists may do for a user without rights.
    if ! update_lists && ! apt-get download -qq --print-uris "${packages[@]}" >/dev/null; then
        echo "Cannot download ${packages[*]}: this needs apt-get with lists of packages" >&2
        return
    fi
    # From Debian 13 on, promtool has a package of its own.
    if apt-cache show promtool 2>/dev/null | grep '^Package:' >/dev/null; then
        packages=("${packages[@]/#prometheus/promtool}")
    fi
    mkdir -p target/debian
    (
        cd target/debian
        apt-get download -q "${packages[@]}"
        for file in *.deb; do
            dpkg-deb --extract "$file" .
            rm "$file"
        done
    )
}

# Installs the libraries of unpacked programs, given as PROGRAM:PACKAGE. Their names differ between releases of Debian.
install_libraries() {
    local entry program libraries
    for entry in "$@"; do
        program=$(command -v "${entry%:*}") || continue
        ldd "$program" | grep 'not found' >/dev/null || continue
        # Only absent packages, which have no list of files: installing a present one would upgrade it.
        mapfile -t libraries < <(apt-cache depends "${entry#*:}" |
            sed -n "s|^ *Depends: \(lib.*[0-9].*\)|/var/lib/dpkg/info/\1:$(dpkg --print-architecture).list:\1|p")
        install_in_system "${libraries[@]}"
    done
}

# Each of the following keeps a copy of its list, and does nothing while the list is the same.
install_python_packages() {
    ! cmp -s tests/runner/requirements.txt target/python/requirements.txt || return 0
    python3 -c 'import ensurepip' 2>/dev/null || install_in_system ensurepip:python3-venv
    python3 -c 'import ensurepip' || return 0
    echo "Installing Python packages in target/python"
    python3 -m venv target/python
    target/python/bin/pip install -q --no-compile --requirement tests/runner/requirements.txt
    cp tests/runner/requirements.txt target/python
}

install_npm_packages() {
    hash npm || return 0
    ! cmp -s tests/runner/package.json target/npm/installed.json || return 0
    echo "Installing npm packages in target/npm"
    install -D -m 644 tests/runner/package.json target/npm/package.json
    npm install --no-audit --no-fund --no-package-lock --prefix target/npm
    cp tests/runner/package.json target/npm/installed.json
}

install_conda_packages() {
    hash micromamba 2>/dev/null || return 0
    [ "$(cat target/conda/installed.txt 2>/dev/null)" != "${CONDA[*]}" ] || return 0
    echo "Installing conda-forge packages in target/conda"
    rm -rf target/conda
    micromamba create -yq -p "$PWD/target/conda" -c conda-forge "${CONDA[@]}"
    echo "${CONDA[*]}" >target/conda/installed.txt
}

install_in_system "${SYSTEM[@]}"
unpack "${UNPACKED[@]}"
install_libraries proftpd:proftpd-core pure-ftpd:pure-ftpd vsftpd:vsftpd
install_python_packages
install_npm_packages
install_conda_packages
echo "Installed in $SECONDS s"
