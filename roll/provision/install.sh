#!/bin/sh
# Installs the node of this folder on this machine, and starts it. Run it as root, on a copy of the folder.
# If the machine has that node already, it gets the folder's certificates, and keeps its configuration.
set -eu
PATH=$PATH:/usr/sbin:/sbin
cd "$(dirname "$0")"
config=/etc/tidal/tidal.toml
tls=/etc/tidal/tls

# The original folder lies beside the authority.
is_copy() { [ ! -e ../../ca/root.crt ]; }

fail() {
	echo "install: $1" >&2
	echo "hint: $2" >&2
	if is_copy; then echo "note: $PWD holds a private key; delete that folder unless you run this again" >&2; fi
	exit 1
}

# setting FILE KEY: prints the first value of a key.
setting() { sed -n "s/^$2 *= *[\"']\([^\"']*\).*/\1/p" "$1" | head -n 1; }

identity() { for key in id name advertise cert; do setting "$1" $key; done; }

joins() { grep -q '^join *=' "$1"; }

# A founder cannot be the node of a folder that joins. With its kept configuration, it would serve a cluster of its own.
is_same_node() { [ "$(identity $config)" = "$(identity tidal.toml)" ] && { joins $config || ! joins tidal.toml; }; }

# check_folder BUNDLE: a node that trusts BUNDLE could start with the files of this folder.
check_folder() {
	TIDAL_NODE_DATA=$PWD/no-data TIDAL_TLS_CA=$1 TIDAL_TLS_CERT=tls.crt TIDAL_TLS_KEY=tls.key /usr/bin/tidal config check tidal.toml >/dev/null
}

is_running() {
	case $(systemctl show --property=ActiveState --value tidal.service) in inactive | failed) return 1 ;; esac
}

has_data() { [ -e "$(setting "$1" data)/db" ]; }

# The package's example counts as no configuration.
is_configured() { [ -e $config ] && [ "$(cat $config)" != "$(/usr/bin/tidal config example)" ]; }

# Nothing changes until all checks have passed.
[ "$(id -u)" = 0 ] || fail 'this needs root' 'run it with sudo'
[ -d /run/systemd/system ] || fail 'this machine does not run systemd' 'adapt the paths in tidal.toml, and run `tidal serve --config tidal.toml`'
[ -x /usr/bin/tidal ] || fail '/usr/bin/tidal is missing' "copy tidal's binary there, or install its package, and run this again"
check_folder bundle.crt || fail 'the node could not start with the files of this folder' 'correct them in the original folder, and copy it again'
node=$(setting tidal.toml id)

has_this_node=false
if is_configured && is_same_node; then
	has_this_node=true
elif is_running || { is_configured && has_data $config; }; then
	fail "this machine has another node, or node $node with another cluster, address or path, in $config" \
		'if that node is of no use, stop tidal.socket and tidal.service, and delete its data directory'
fi

# A second run of `tidal certs gen` in another directory makes the same folder under another authority.
if is_running && ! check_folder $tls/bundle.crt; then
	fail "node $node is running, and does not trust the authority of this folder" \
		'if this is the present authority of its cluster, stop tidal.socket and tidal.service, and run this again'
fi

getent group tidal >/dev/null || groupadd --system tidal
getent passwd tidal >/dev/null || useradd --system --gid tidal --home-dir /var/lib/tidal --no-create-home --shell /usr/sbin/nologin tidal
install -d -m 755 /etc/tidal

# The node owns its certificates, so that it can store those of a renewal or a rotation.
install -d -o tidal -g tidal -m 700 /var/lib/tidal $tls
for file in bundle.crt tls.crt tls.key; do
	# The node's user writes the files, because root would follow a link that this user has put there.
	runuser -u tidal -- sh -ec 'umask 077; cat >"$1.new"; sync "$1.new"; mv "$1.new" "$1"' sh $tls/$file <$file
done

if ! $has_this_node; then
	install -b -S .old -m 644 tidal.toml $config
	has_data $config || rm -f /var/lib/tidal/bin/tidal # An earlier node's copy may be of another release.
elif ! cmp -s tidal.toml $config; then
	echo "note: $config is kept, and differs from this folder's tidal.toml"
fi

# A package has the same units, and keeps them up to date.
if [ ! -e /usr/lib/systemd/system/tidal.service ]; then
	install -m 644 tidal.service tidal.socket /etc/systemd/system
fi
listen=$(setting $config listen)
if [ -n "$listen" ] && ! grep -qxF "ListenStream=$listen" tidal.socket; then
	install -d -m 755 /etc/systemd/system/tidal.socket.d
	printf '[Socket]\nListenStream=\nListenStream=%s\n' "${listen#:}" >/etc/systemd/system/tidal.socket.d/listen.conf
fi
sync $config
systemctl daemon-reload

if is_running; then
	echo "node $node has the certificates of this folder, and loads them without a restart"
else
	echo "node $node is installed, and starts; \`journalctl -u tidal\` shows its log"
fi
systemctl enable --quiet --now --no-block tidal.socket tidal.service

# The copy has a private key, and the next renewal would outdate it.
if is_copy; then
	rm bundle.crt tls.crt tls.key tidal.toml tidal.service tidal.socket install
	rmdir --ignore-fail-on-non-empty "$PWD"
fi
