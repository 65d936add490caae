# The scene in which a patch and a setting must be in effect when their roll is done. The script others includes it.
# Each machine runs a node of three clusters: pg (Patroni), etcd and prod (tidal).

# changes_take_effect: needs the packages of needrestart in $work/downloads.
changes_take_effect() {
	local load=(write_to_all_clusters)
	start_three_clusters
	patch_after_plain_upgrade
	patch_without_reboot
	patch_again
	patch_that_restarts_patroni
	raise_setting
	lower_setting
	rebooted
	no_write_is_lost
}

start_three_clusters() {
	local n
	create_machines_for_reboots
	for n in node-{a,b,c}; do
		install_needrestart $n
		install_tidal_package $n
	done

	# tidal's unit runs a copy of the binary, which no package replaces. On node-a it runs the package's own file.
	install -Dm 644 /dev/stdin "$machines/node-a/etc/systemd/system/tidal.service.d/packaged.conf" <<-END
		[Service]
		ExecStartPre=
		ExecStart=
		ExecStart=/usr/bin/tidal serve --config /etc/tidal/tidal.toml
	END

	start_etcd
	start_patroni
	start_tidal
	sql 'create table written (id int primary key)'
	follow systems/patroni.md 'Describe the clusters'

	# Debian's packages of etcd and Patroni restart their services themselves. On node-c the administrator forbids that.
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$machines/node-c/usr/sbin/policy-rc.d"
}

patch_after_plain_upgrade() {
	step 'control: needrestart finds the services that a plain upgrade leaves outdated'
	needrestart_finds node-a
	offer_rebuilt node-a libc6 tidal
	offer_rebuilt node-c python3-etcd
	upgrade_plainly node-a
	upgrade_plainly node-c
	needrestart_finds node-a etcd patroni tidal

	step 'a roll restarts these services, although it has nothing to install'
	patch_roll
	reports a 'restarted, because /usr/lib/* was replaced'
	reports etcd/a 'restarted, because /usr/lib/*/*.so.* was replaced'
	reports prod/a 'restarted, because /usr/bin/tidal was replaced'
	reports c 'restarted, because /usr/lib/python3/dist-packages/etcd/*.py was replaced'
	restarted a etcd/a prod/a c
}

patch_without_reboot() {
	local n
	step 'one roll installs the packages, and restarts what they have replaced'
	offer_rebuilt node-a postgresql-15 etcd-server tidal
	offer_rebuilt node-b libc6 tidal
	offer_rebuilt node-c patroni
	patch_roll

	reports a "restarted, because /usr/lib/postgresql/* was replaced; $(upgraded node-a etcd-server postgresql-15 tidal)"
	reports etcd/a 'restarted, because /usr/bin/etcd was replaced' # by the roll, which has held back its package's restart
	reports prod/a 'restarted, because /usr/bin/tidal was replaced'

	reports b "restarted, because /usr/lib/*/*.so* was replaced; $(upgraded node-b libc6 tidal)"
	reports etcd/b 'restarted, because /usr/lib/*/*.so.* was replaced'

	reports c "restarted, because /usr/bin/patroni was replaced; $(upgraded node-c patroni)"

	restarted a etcd/a prod/a b etcd/b c
	prints 'keeps its own copy of the binary' cat "$work/report"
	for n in node-{a,b,c}; do needrestart_finds $n; done
}

patch_again() {
	local before
	step 'a second roll restarts nothing, and moves no leader'
	before=$(leaders)
	patch_roll
	restarted
	[ "$(leaders)" = "$before" ] || fail "the leaders were $before, and are $(leaders)"
}

patch_that_restarts_patroni() {
	step "Patroni's package would restart it, which is left to the roll"
	offer_rebuilt node-a patroni
	patch_roll
	reports a "restarted, because /usr/bin/patroni was replaced; $(upgraded node-a patroni)"
	restarted a
	needrestart_finds node-a
}

raise_setting() {
	step 'a roll applies a raised setting'
	# The roll begins before the members have noticed the change.
	await 60 tidal check --cluster pg
	edit_max_connections 120
	instead=$quickly under_load follow systems/patroni.md 'Apply a setting'
	all_run_with_max_connections 120
	await 60 tidal check --cluster pg
	[[ $(tidal status --cluster pg 2>&1) != *outdated* ]] || fail 'status still calls a node outdated'
}

lower_setting() {
	local before procedure='`(patronictl restart prod node-[abc])`'
	step 'a roll cannot lower a setting, says so, and restarts nothing'
	configure_max_connections 80
	before=$(processes)
	exits 1 'No roll can lower max_connections from 120 to 80' keep_report tidal roll --cluster pg --if outdated --yes --settle 2s
	cat "$work/report"
	[ "$(processes)" = "$before" ] || fail 'the roll has restarted a node'
	all_run_with_max_connections 120

	step 'the procedure that it prints works'
	[[ $(<"$work/report") =~ $procedure ]] || fail 'the roll names no command'
	on node-a sh -c "PATRONICTL_CONFIG_FILE=/etc/patroni/config.yml ${BASH_REMATCH[1]} --force"
	await 60 tidal check --cluster pg
	instead=$quickly under_load follow systems/patroni.md 'Apply a setting'
	all_run_with_max_connections 80
}

# Packages

install_needrestart() {
	cp -r "$work/downloads" "$machines/$1/root/downloads"
	on "$1" sh -c 'dpkg --install downloads/*.deb >/dev/null'
}

# install_tidal_package MACHINE: installs a package with only the binary, because `make package` takes minutes.
# It also makes the folder /srv the machine's only source of packages.
install_tidal_package() {
	local root=$machines/$1
	install -D "$work/tidal" "$root/root/tidal/usr/bin/tidal"
	mkdir "$root/root/tidal/DEBIAN"
	printf 'Package: tidal\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: test\n' >"$root/root/tidal/DEBIAN/control"
	on "$1" sh -ec 'dpkg-deb -Znone --build tidal; dpkg --install tidal.deb' >/dev/null

	echo 'deb [trusted=yes] file:/srv ./' >"$root/etc/apt/sources.list"
	echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/no-sync"
	: >"$root/srv/Packages"
}

# offer_rebuilt MACHINE PACKAGE...: offers each installed package again with a higher version, and with its own scripts.
offer_rebuilt() {
	on "$1" bash -euo pipefail -s "${@:2}" <<-'END'
		for package; do
			tree=$(mktemp -d)
			chmod 755 "$tree"
			mkdir "$tree/DEBIAN"
			# /bin and its like are folders in a package, but links on the machine.
			dpkg --listfiles "$package" | grep ^/ | grep -vxE '/(\.|bin|sbin|lib|lib64)' | cut -c 2- |
				tar -cC / --no-recursion --files-from - | tar -xC "$tree"
			for file in $(dpkg-query --control-path "$package"); do cp "$file" "$tree/DEBIAN/${file##*.}"; done
			dpkg-query --show --showformat '${Conffiles}\n' "$package" | awk 'NF { print $1 }' >"$tree/DEBIAN/conffiles"
			dpkg-query --status "$package" | sed -E '/^(Status|Conffiles):|^ \//d; s/^Version: .*/&+rebuilt/' >"$tree/DEBIAN/control"
			# tidal compares binaries by their content.
			if [ "$package" = tidal ]; then echo rebuilt >>"$tree/usr/bin/tidal"; fi
			dpkg-deb -Znone --build "$tree" "/srv/$package.deb" >/dev/null
		done
		cd /srv
		dpkg-scanpackages . >Packages 2>/dev/null
	END
}

upgrade_plainly() {
	on "$1" env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 sh -ec 'apt-get -qq update; apt-get -qq upgrade' >/dev/null
}

# needrestart_finds MACHINE UNIT...: of etcd, patroni and tidal, needrestart would restart exactly these.
needrestart_finds() {
	local answer found
	answer=$(on "$1" needrestart -b -l -r l)
	found=$(sed -nE 's/^NEEDRESTART-SVC: (etcd|patroni|tidal)\.service$/\1/p' <<<"$answer" | sort | xargs)
	[ "$found" = "${*:2}" ] || fail "on $1, needrestart finds '$found'; want '${*:2}': $answer"
}

# The roll and its report

# keep_report COMMAND...: also writes the command's output to the file `report`.
keep_report() { "$@" 2>&1 | tee "$work/report"; }

# patch_roll: patches all machines under load, and notes the processes that ran before.
patch_roll() {
	local cluster
	for cluster in pg etcd prod; do await 60 tidal check --cluster $cluster; done
	processes >"$work/processes"

	# The new libc has also outdated dbus and sshd there, which no roll restarts.
	under_load exits 10 'node a, the patch is not in effect for .*ssh.service' \
		keep_report tidal roll --cluster pg --command patch-ssh --if reboot-required --yes --shares-hosts etcd --shares-hosts prod --settle 2s
}

# reports NODE PATTERN: the report has the line "node NODE was PATTERN".
reports() {
	local line
	line=$(grep "^node $1 was " "$work/report") || fail "the report lacks node $1"
	line=${line/restarted by its handover, and then /} # Any node may be Patroni's leader.
	[[ $line == "node $1 was "$2 ]] || fail "the report says: $line; want: $2"
}

# upgraded MACHINE PACKAGE...: prints how the report must list these packages.
upgraded() {
	echo "upgraded on its machine: $(on "$1" dpkg-query --show --showformat '${Package} ${Version}, ' "${@:2}" | sed 's/, $//')"
}

# processes: prints a line for each of the nine nodes, with its name in the report and the ids of its main processes.
processes() {
	local n
	for n in a b c; do
		echo "$n $(on node-$n systemctl show --property MainPID --value patroni) $(head -n 1 "$machines/node-$n/var/lib/postgresql/prod/postmaster.pid")"
		echo "etcd/$n $(on node-$n systemctl show --property MainPID --value etcd)"
		echo "prod/$n $(on node-$n systemctl show --property MainPID --value tidal)"
	done
}

# restarted NODE...: exactly these nodes have new processes since patch_roll, and the report says that the others were left running.
restarted() {
	local node found=()
	processes >"$work/processes-now"
	while read -r node ids; do
		if grep -qxF "$node $ids" "$work/processes"; then reports "$node" 'left running'; else found+=("$node"); fi
	done <"$work/processes-now"
	[ "${found[*]}" = "$*" ] || fail "restarted: ${found[*]}; want: $*"
}

# leaders: prints Patroni's leader with its timeline, and the term of etcd, which each new leader raises.
leaders() {
	sql 'select inet_server_addr(), left(pg_walfile_name(pg_current_wal_lsn()), 8)'
	etcdctl endpoint status --write-out fields | grep RaftTerm | sort -u
}

# Settings

edit_max_connections() {
	on node-a patronictl --config-file /etc/patroni/config.yml edit-config --force --pg "max_connections=$1"
}

# configure_max_connections VALUE: changes the configuration, and waits until status calls all members outdated.
configure_max_connections() {
	await 60 tidal check --cluster pg
	edit_max_connections "$1"
	await 60 prints 'nodes a, b, c are outdated: Patroni has a pending restart' tidal status --cluster pg
}

all_run_with_max_connections() {
	local n
	for n in node-{a,b,c}; do prints "^$1$" on $n psql -XAt --username postgres --command 'show max_connections'; done
}

# Writes

etcdctl() { client "$cache/$image/usr/bin/etcdctl" --endpoints=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 "$@"; }

# write_to_all_clusters: writes until it reads a line, and lists what each cluster has acknowledged.
write_to_all_clusters() {
	local key=$((SECONDS * 1000))
	until read -rt 0.3; do
		key=$((key + 1))
		{
			if sql "insert into written values ($key)"; then echo $key >>"$work/acknowledged-pg"; fi
			if etcdctl put written/$key $key; then echo $key >>"$work/acknowledged-etcd"; fi
			if tidal rows put books $key $key --cluster prod; then echo $key >>"$work/acknowledged-prod"; fi
		} </dev/null &>/dev/null
	done
}

no_write_is_lost() {
	local cluster count lost
	sql 'select id from written' >"$work/stored-pg"
	etcdctl get --prefix written/ --print-value-only >"$work/stored-etcd"
	tidal rows list books --cluster prod | awk '{ print $1 }' >"$work/stored-prod"
	for cluster in pg etcd prod; do
		count=$(wc -l <"$work/acknowledged-$cluster")
		lost=$(comm -23 <(sort "$work/acknowledged-$cluster") <(sort "$work/stored-$cluster"))
		step "$cluster has acknowledged $count writes; lost: ${lost:-none}"
		[ -z "$lost" ] && ((count >= 30)) || fail "the writes to $cluster"
	done
}
