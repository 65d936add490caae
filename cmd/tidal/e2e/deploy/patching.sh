# The scenes in which a patch meets an untidy machine, with apt and with dnf. The script others includes it.
# Each machine runs a member of etcd, and greets every login.

patch_etcd=(tidal roll --cluster etcd --command patch-ssh --if reboot-required --yes --settle 1s)

create_machines_with_greetings() {
	local n
	create_machines_for_reboots
	for n in node-{a,b,c}; do
		sed -i '1i echo "Welcome, it is $(date +%s%N)"; echo enabled; echo "sudo: unable to resolve host" >&2' "$machines/$n/root/.bashrc"
	done
	prints '^Welcome' on operator ssh -n node-a.example.com true
}

describe_etcd() {
	follow systems/etcd.md 'Describe the cluster'
	await 60 tidal check --cluster etcd
}

main_pid() { on "$1" systemctl show --property MainPID --value etcd; }

# roll_in_background FLAG...: starts a patch roll, whose output goes to the file `report`. `roll` is then its job.
roll_in_background() {
	on operator sh -c 'echo $$ >roll.pid; exec "$@"' sh "${patch_etcd[@]}" "$@" >"$work/report" 2>&1 &
	roll=$!
}

# await_report SECONDS PATTERN: a failure shows what the roll has printed.
await_report() { await "$1" prints "$2" cat "$work/report"; }

# With apt

# offer_slow_patch MACHINE: its package says that it has begun, and then waits for the file /run/go-on.
offer_slow_patch() {
	offer_patch "$1" 'touch /run/begun; until [ -e /run/go-on ]; do sleep 0.2; done; echo the package writes to its output'
}

patch_is_complete() {
	prints '^patched.2$' on "$1" dpkg-query --show patched
	[ -z "$(on "$1" dpkg --audit)" ] || fail "dpkg --audit on $1: $(on "$1" dpkg --audit)"
}

interrupted_patches() {
	local roll
	create_machines_with_greetings
	start_etcd
	describe_etcd
	kill_tidal_during_upgrade
	cut_link_during_upgrade
	wait_for_dpkgs_lock
	refuse_version_from_apt
	refuse_forced_start
	rebooted
}

kill_tidal_during_upgrade() {
	step 'tidal and its ssh are killed in the middle of an upgrade'
	offer_slow_patch node-a
	roll_in_background --only a
	await 120 on node-a test -e /run/begun
	on operator sh -c 'kill -KILL "$(cat roll.pid)" $(pgrep -x ssh)'
	wait $roll || true

	# This stands for KillUserProcesses, and for the upgrade of a package that restarts sshd with all its logins.
	on node-a sh -c 'systemctl kill --signal=KILL ssh; sleep 1; systemctl restart ssh'

	tidal roll resume --cluster etcd >"$work/report" 2>&1 &
	roll=$!
	await_report 120 'waiting for the patch that is still running'
	on node-a touch /run/go-on
	wait $roll || fail "$(<"$work/report")"
	cat "$work/report"
	reports a 'left running; upgraded on its machine: patched 2'
	patch_is_complete node-a
}

cut_link_during_upgrade() {
	local cut_at code=0
	step 'the connection goes silent in the middle of an upgrade'
	offer_slow_patch node-b
	roll_in_background --only b
	await 120 on node-b test -e /run/begun
	ip netns exec node-b nft 'add table inet cut; add chain inet cut in { type filter hook input priority 0; }; add rule inet cut in tcp dport 22 drop'
	cut_at=$SECONDS
	await_report 60 'waiting for ssh to reach its machine again'
	step "tidal has noticed that after $((SECONDS - cut_at)) s"

	on operator sh -c 'kill -INT "$(cat roll.pid)"'
	wait $roll || code=$?
	((code == 8)) || fail "the roll exits with $code: $(<"$work/report")"

	on node-b touch /run/go-on
	await 60 prints '^ii' on node-b dpkg-query --show --showformat '${db:Status-Abbrev}' patched
	ip netns exec node-b nft delete table inet cut
	keep_report tidal roll resume --cluster etcd
	reports b 'left running; upgraded on its machine: patched 2'
	patch_is_complete node-b
}

wait_for_dpkgs_lock() {
	step 'another package manager holds the lock'
	offer_patch node-c true
	on node-c systemd-run --quiet --unit locker python3 -c \
		'import fcntl, time; lock = open("/var/lib/dpkg/lock-frontend", "w"); fcntl.lockf(lock, fcntl.LOCK_EX); open("/run/locked", "w"); time.sleep(600)'
	await 60 on node-c test -e /run/locked
	roll_in_background --only c
	await_report 120 'waiting for another package manager'
	on node-c systemctl stop locker
	wait $roll || fail "$(<"$work/report")"
	patch_is_complete node-c
}

refuse_version_from_apt() {
	step 'a patch that would skip a minor version of etcd is refused before it installs anything'
	offer_rebuilt node-a etcd-server
	on node-a sh -ec 'cd /srv; dpkg-deb --raw-extract etcd-server.deb tree; sed -i "s/^Version: .*/Version: 3.6.5-1/" tree/DEBIAN/control
		dpkg-deb -Znone --build tree etcd-server.deb; dpkg-scanpackages . >Packages' &>/dev/null
	on node-a find /var/lib/apt/lists -name '*Packages*' -delete # Only the download then shows the new version.
	exits 8 'a would change to etcd 3.6.5.*cannot skip a minor version' "${patch_etcd[@]}" --only a --stall 5s
	prints '^etcd-server.3\.4' on node-a dpkg-query --show etcd-server
	tidal roll abort --cluster etcd
	exits 7 'cannot skip a minor version' "${patch_etcd[@]}"

	step 'the way on works'
	on node-a apt-mark hold etcd-server
	"${patch_etcd[@]}" --only a

	step 'a machine whose repository is gone is not even drained'
	on node-a mv /srv /srv.gone
	exits 8 'node a cannot be patched, because its package manager fails: E: ' "${patch_etcd[@]}" --only a
	on node-a mv /srv.gone /srv
	tidal roll resume --cluster etcd
}

refuse_forced_start() {
	step "the plan reads the unit's environment, and tidal can ask systemd for the incarnation"
	echo 'ETCD_FORCE_NEW_CLUSTER="true"' >>"$machines/node-b/etc/default/etcd"
	exits 7 'b has --force-new-cluster in the file /etc/default/etcd' tidal roll --cluster etcd --yes
	sed -i 's/^ETCD_FORCE_NEW/#&/' "$machines/node-b/etc/default/etcd"

	grep '^incarnation = ' "$top/docs/systems/etcd.md" >"$work/probe"
	sed -i "/^profile = /r $work/probe" "$machines/operator/root/.config/tidal/config.toml"
	sed -i '/^unit = /a http_port = "1"' "$machines/operator/root/.config/tidal/config.toml"
	keep_report tidal roll --cluster etcd --yes --settle 1s
	! grep -E 'not checked: .*(environment|disk)' "$work/report" || fail 'the machines have not answered'
}

# With dnf

# patches_with_dnf: needs the packages of dnf in $work/downloads.
patches_with_dnf() {
	local roll n before
	create_machines_with_greetings
	for n in node-{a,b,c}; do replace_apt_by_dnf $n; done
	start_etcd
	describe_etcd

	step 'a roll upgrades a rebuilt package, and restarts its service'
	for n in node-{a,b,c}; do on $n systemd-run --quiet --unit pooler /opt/etcd/pooler 600; done
	offer_rpm node-a etcd 3.4.23-2
	offer_rpm node-b etcd 3.4.23-2 '/usr/bin/systemctl try-restart etcd'
	exits 10 'node a, the patch is not in effect for pooler.service' keep_report "${patch_etcd[@]}"
	reports a 'restarted, because /opt/etcd/etcd was replaced; upgraded on its machine: etcd 3.4.23-2'
	reports b 'restarted by a package; upgraded on its machine: etcd 3.4.23-2'
	reports c 'left running'
	prints 'machine of node a, these other services still run replaced files.*: pooler.service$' cat "$work/report"

	step 'a second roll does nothing, and succeeds once no other service runs a replaced file'
	before=$(for n in node-{a,b,c}; do main_pid $n; done)
	exits 10 'the patch is not in effect for pooler.service' "${patch_etcd[@]}"
	for n in node-{a,b,c}; do on $n systemctl stop pooler; done
	keep_report "${patch_etcd[@]}"
	! grep -E 'being patched|handed over' "$work/report" || fail 'the second roll has touched a machine'
	[ "$(for n in node-{a,b,c}; do main_pid $n; done)" = "$before" ] || fail 'the second roll has restarted a member'
	rebooted

	step 'the roll waits for another dnf, and a new kernel needs a reboot'
	offer_rpm node-c slow 1-1 'touch /run/locked; until [ -e /run/go-on ]; do sleep 0.2; done'
	offer_rpm node-c kernel 1-2
	on node-c systemd-run --quiet dnf install -y --refresh slow
	await 60 on node-c test -e /run/locked
	roll_in_background --only c
	await_report 120 'waiting for another package manager'
	on node-c touch /run/go-on
	boot_during tail --pid=$roll -f /dev/null
	wait $roll || fail "$(<"$work/report")"
	reports c 'rebooted; upgraded on its machine: kernel 1-2*'
	rebooted node-c

	step 'a patch that would skip a minor version of etcd is refused'
	offer_rpm node-a etcd 3.6.5-1
	exits 8 'cannot skip a minor version' "${patch_etcd[@]}" --only a --stall 5s
	prints '^etcd-3.4.23-2' on node-a rpm --query etcd
}

# replace_apt_by_dnf MACHINE: installs dnf, and a package of etcd from the repository in /srv.
replace_apt_by_dnf() {
	local root=$machines/$1
	cp -r "$work/downloads" "$root/root/downloads"
	on "$1" sh -c 'dpkg --force-unsafe-io --install downloads/*.deb' >/dev/null
	rm "$root/usr/bin/apt-get"

	# Debian's rpm keeps its database in the user's home, and nothing tells dnf a release.
	mkdir -p "$root"/etc/{rpm,dnf/vars,yum.repos.d} "$root/etc/systemd/system/etcd.service.d"
	echo '%_dbpath /var/lib/rpm' >"$root/etc/rpm/macros"
	echo 1 >"$root/etc/dnf/vars/releasever"
	printf '[main]\nenabled=0\n' >"$root/etc/dnf/plugins/local.conf" # Debian turns this optional plugin on.
	printf '[local]\nname=local\nbaseurl=file:///srv\ngpgcheck=0\n' >"$root/etc/yum.repos.d/local.repo"
	printf '[Service]\nExecStart=\nExecStart=/opt/etcd/etcd\n' >"$root/etc/systemd/system/etcd.service.d/packaged.conf"

	offer_rpm "$1" etcd 3.4.23-1
	offer_rpm "$1" kernel 1-1
	on "$1" dnf install -qy etcd kernel

	# dnf asks for a reboot if a kernel is newer than the boot.
	sleep 1
	power_off "$1"
	boot "$1"
	on "$1" touch /run/first-boot
}

# offer_rpm MACHINE NAME VERSION-RELEASE [SCRIPT]: the script runs at the end of the installation. The package etcd has the
# server, and a copy of sleep that stands for another service.
offer_rpm() {
	local files= install=
	if [ "$2" = etcd ]; then
		files=/opt/etcd
		install='install -D /usr/bin/etcd %{buildroot}/opt/etcd/etcd; install /usr/bin/sleep %{buildroot}/opt/etcd/pooler'
	fi
	cat >"$machines/$1/root/package.spec" <<-END
		%global __os_install_post %{nil}
		%global _binary_payload w0.ufdio
		%global _build_id_links none
		Name: $2
		Version: ${3%-*}
		Release: ${3#*-}
		Summary: test
		License: test
		AutoReqProv: no
		%description
		%install
		$install
		%files
		$files
		%posttrans -p <lua>
		os.execute([[${4:-true}]])
	END
	on "$1" sh -ec 'rpmbuild --quiet -bb --define "_rpmdir /srv" package.spec; createrepo_c --quiet /srv'
}
