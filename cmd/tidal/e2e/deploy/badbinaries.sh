# The scenes of the script server in which upgrades fail. Each bad binary is a script that passes the checks, because
# it hands them to the real binary, and that shows its defect only when it has to serve.

# bad_binary NAME: writes a binary to the operator's machine. Its defect is the shell code on the input.
bad_binary() {
	printf '#!/bin/sh\nif [ "$1" = serve ]; then\n%s\nfi\nexec /usr/bin/tidal "$@"\n' "$(cat)" >"$machines/operator/root/$1"
}

# roll_to_the_end FLAG...: runs a roll that must go back.
roll_to_the_end() {
	local code=0
	on operator tidal roll "$@" || code=$?
	((code == 11)) || fail "the roll has exited with $code"
}

# roll_with_kills FLAG...: likewise, but kills the command at each step that it reports for the first time, and resumes.
# The loop runs on the operator's machine, because a kill from outside would come several steps late.
roll_with_kills() { on operator bash -c "$(declare -f kill_and_resume)"'; kill_and_resume "$@"' - "$@"; }

kill_and_resume() {
	local -A killed_at
	local line step output pid killed code=137
	while ((code == 137)); do
		exec {output}< <(exec tidal roll "$@" -o json)
		pid=$!
		killed=
		while read -r line; do
			step=${line%%\"time\"*}${line#*\"node\":} # the roll, the node and the state
			step=${step%%,\"note\"*}
			if [[ ! $killed && ! ${killed_at[$step]} && $line =~ \"event\":\"state\"|\"status\":\"paused\" ]]; then
				kill -9 "$pid"
				killed=yes
				killed_at[$step]=yes
			fi
			echo "$line"
		done <&"$output"
		exec {output}<&-
		wait "$pid"
		code=$?
		set -- resume --force
	done
	echo "the roll was killed ${#killed_at[@]} times, and has exited with $code"
	((${#killed_at[@]} > 0 && code == 11))
}

# goes_back BINARY PATTERN FLAG...: under load, the function in `roll_with` takes all nodes back, and shows the cause.
goes_back() {
	step "a binary that $1"
	under_load "$roll_with" --binary "$1" --rollback-on-failure --yes "${@:3}" 2>&1 | tee "$work/said"
	prints "$2" cat "$work/said"
	on operator tidal wait ready --timeout 1m
	all_run dist/tidal_linux_*/tidal
	for n in node-{a,b,c}; do
		on $n cmp /usr/bin/tidal /var/lib/tidal/bin/tidal
		prints '^1$' on $n grep -c . /sys/fs/cgroup/system.slice/tidal.service/cgroup.procs
	done
	on operator tidal roll history >"$work/history"
	prints ' done .* rollback to ' sed -n 2p "$work/history"
	prints ' aborted .*, rolled back .*failed its trial' sed -n 3p "$work/history"
}

try_bad_binaries() {
	local load=(on operator ./load -failover https://node-{a,b,c}.example.com:8433/v1/tables/books)
	local last
	create_machines
	cp "$work/load" "$machines/operator/root"
	cp dist/*.deb "$machines/operator/root/tidal.deb"
	follow deploy/servers.md 'Install the package'
	on operator "${create[@]}" --dir certs
	follow deploy/servers.md 'Create the cluster'

	bad_binary exits <<<'echo "a defect of this release" >&2; exit 2'
	goes_back exits 'log: a defect of this release'

	bad_binary hangs <<<'exec sleep infinity'
	goes_back hangs 'no progress for 30s'

	bad_binary crashes <<<'(until grep -q phase=serving "${0%/*}/trial.log"; do sleep 1; done; sleep 20; kill -ABRT $$) &'
	goes_back crashes 'log: SIGABRT'

	# Other nodes are on trial by then, and need a restart to go back. After exit code 3 systemd starts nothing by itself.
	last=$(on operator tidal roll --dry-run | awk '$2 == "3." { print $1 }')
	bad_binary fails-on-the-last-node <<<"if grep -qx node-$last /etc/hostname; then exit 3; fi"
	goes_back fails-on-the-last-node "failed its trial on node $last" --settle 2s
}

bad_binaries() {
	roll_with=roll_to_the_end try_bad_binaries

	step 'a good binary survives a reboot'
	cat dist/tidal_linux_*/tidal - <<<'another build' >"$machines/operator/root/good"
	under_load on operator tidal roll --binary good --rollback-on-failure --yes --settle 2s
	reboot_nodes
	all_run "$machines/operator/root/good"
}

bad_binaries_with_kills() { roll_with=roll_with_kills try_bad_binaries; }
