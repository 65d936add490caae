# The scene in which applications write through PgBouncer and HAProxy on a fourth machine, while the nodes are patched
# and rebooted. The script others includes it. That machine also runs Patroni's etcd, because Patroni 3.0.2 can demote
# its primary when a member of etcd stops, which no hold can hide.

route='host=10.0.0.8 port=6432 dbname=app user=app password=secret'

# patch_behind_pooler: needs the packages of PgBouncer in $work/downloads.
patch_behind_pooler() {
	local load=(write_through_pooler) stores=10.0.0.8:2379 n lost
	addresses[pooler]=10.0.0.8
	create_machines_for_reboots
	install_operator
	printf 'ETCD_%s_CLIENT_URLS=http://10.0.0.8:2379\n' LISTEN ADVERTISE >"$machines/pooler/etc/default/etcd"
	echo '127.0.0.1 localhost' >>"$machines/pooler/etc/hosts"
	on pooler systemctl start etcd
	start_patroni
	sql "create user app password 'secret'"
	sql 'create database app owner app'
	start_pooler
	await 60 through_pooler -c 'create table written (id int primary key)'

	tidal context add pg --profile patroni --node={a=node-a,b=node-b,c=node-c}.example.com
	await 60 tidal check --cluster pg
	awk '/^```/ { is_wanted = ($0 == "```toml") } is_wanted && / = /' "$top/docs/systems/poolers.md" >"$work/values"
	sed -i "/^\[clusters.pg.values\]/r $work/values" "$machines/operator/root/.config/tidal/config.toml"

	step 'the plan tries the password of the applications'
	exits 7 'route +block.*TIDAL_CLIENT_PASSWORD' tidal roll --cluster pg --dry-run
	echo '*:*:app:app:secret' | install -m 600 /dev/stdin "$machines/operator/root/.pgpass"
	await 60 tidal check --cluster pg

	step 'the plan refuses a pooler on a machine that reboots'
	on operator sh -c 'sed "s/^poolers = .*/poolers = \"10.0.0.2\"/" .config/tidal/config.toml >on-node.toml'
	exits 7 'the pooler on 10.0.0.2 would lose its clients' on operator env TIDAL_CONFIG=on-node.toml tidal roll --cluster pg --command reboot-ssh --dry-run

	step 'patch and reboot'
	for n in node-{a,b,c}; do offer_patch $n 'touch /run/reboot-required'; done
	instead=$quickly under_load boot_during follow systems/poolers.md 'Roll'
	rebooted node-{a,b,c}

	through_pooler -c 'select id from written' >"$work/stored"
	lost=$(comm -23 <(sort "$work/acknowledged") <(sort "$work/stored"))
	step "$(wc -l <"$work/acknowledged") writes were acknowledged; failed: $(wc -l <"$work/failed"); lost: ${lost:-none}"
	[ ! -s "$work/failed" ] || fail "queries have failed: $(sort "$work/failed" | uniq -c)"
	[ -z "$lost" ] && (($(wc -l <"$work/acknowledged") >= 100)) || fail 'the writes'
}

# start_pooler: starts Debian's units of HAProxy, with the health checks of Autobase, and of PgBouncer.
start_pooler() {
	local root=$machines/pooler
	cp -r "$work/downloads" "$root/root/downloads"
	on pooler sh -c 'dpkg --force-unsafe-io --install downloads/*.deb' >/dev/null

	cat >"$root/etc/haproxy/haproxy.cfg" <<-END
		listen primary
		  bind 127.0.0.1:5436
		  mode tcp
		  timeout connect 5s
		  timeout client 1h
		  timeout server 1h
		  option httpchk OPTIONS /primary
		  default-server inter 3s fastinter 1s fall 3 rise 4 on-marked-down shutdown-sessions check port 8008
		  server a 10.0.0.1:5432
		  server b 10.0.0.2:5432
		  server c 10.0.0.3:5432
	END
	sed -i '/^\[databases\]/a * = host=127.0.0.1 port=5436' "$root/etc/pgbouncer/pgbouncer.ini"
	sed -i 's/^listen_addr = .*/listen_addr = *\npool_mode = transaction\nmax_client_conn = 500/' "$root/etc/pgbouncer/pgbouncer.ini"
	echo '"app" "secret"' >>"$root/etc/pgbouncer/userlist.txt"
	on pooler systemctl restart haproxy pgbouncer
}

through_pooler() { client "$(ls /usr/lib/postgresql/*/bin/psql | tail -n 1)" -XAtqw "$route" "$@"; }

# write_through_pooler: inserts rows until it reads a line, and never repeats one. Half of them go through one lasting
# connection. The others each have a new one, and keep arriving while earlier ones wait.
write_through_pooler() {
	local row=0 lasting
	exec {lasting}> >(through_pooler -f - >>"$work/acknowledged" 2>>"$work/failed")
	until read -rt 0.2; do
		row=$((row + 2))
		echo "insert into written values ($row) returning id;" >&"$lasting"
		through_pooler -c "insert into written values ($row + 1) returning id" </dev/null >>"$work/acknowledged" 2>>"$work/failed" {lasting}>&- &
	done
	exec {lasting}>&-
	wait
}
