package main

import (
	"maps"
	"slices"

	"github.com/urfave/cli/v2"
)

// helpExamples returns the examples on a command's help page. A group without examples of its own
// shows the first example of each of its commands.
func helpExamples(called string, c *cli.Command) []string {
	if own := examples()[called]; own != nil {
		return own
	}
	var lines []string
	for _, sub := range commonCommandsFirst(called, c) {
		if ofCommand := helpExamples(called+" "+sub.Name, sub); len(ofCommand) > 0 {
			lines = append(lines, ofCommand[0])
		}
	}
	return lines
}

// commonCommands names the commands of each group that people need most, the most common first.
func commonCommands() map[string][]string {
	return map[string][]string{
		"tidal access":       {"grant", "list"},
		"tidal backup":       {"create", "run", "status", "restore"},
		"tidal certs":        {"gen", "check", "issue", "renew", "revoke"},
		"tidal certs export": {"pkcs12"},
		"tidal certs issuer": {"list"},
		"tidal certs names":  {"list"},
		"tidal certs token":  {"client"},
		"tidal cluster":      {"create", "balance", "level", "finalize"},
		"tidal config":       {"example", "check"},
		"tidal context":      {"add", "use", "list"},
		"tidal debug":        {"bundle"},
		"tidal etcd":         {"import"},
		"tidal leases":       {"list", "locks"},
		"tidal node":         {"list", "restart", "add"},
		"tidal rows":         {"put", "get", "list"},
		"tidal tables":       {"create", "list", "show"},
		"tidal wait":         {"ready"},
	}
}

// commonCommandsFirst returns the visible commands of a group in the order of their examples.
func commonCommandsFirst(called string, group *cli.Command) []*cli.Command {
	common := commonCommands()[called]
	rank := func(c *cli.Command) int {
		if i := slices.Index(common, c.Name); i >= 0 {
			return i
		}
		return len(common)
	}
	commands := group.VisibleCommands()
	slices.SortStableFunc(commands, func(a, b *cli.Command) int { return rank(a) - rank(b) })
	return commands
}

// examples returns command lines by the full name of their command.
func examples() map[string][]string {
	all := dataExamples()
	maps.Copy(all, clusterExamples())
	maps.Copy(all, setupExamples())
	maps.Copy(all, autoCertsExamples())
	return all
}

func dataExamples() map[string][]string {
	return map[string][]string{
		"tidal tables list":      {"tidal tables list", "tidal tables list -o json"},
		"tidal tables create":    {"tidal tables create books", "tidal tables create config --history 24h", "tidal tables create cache --no-history --replicas 1"},
		"tidal tables show":      {"tidal tables show books"},
		"tidal tables move":      {"tidal tables move books --from a --to d"},
		"tidal tables replicas":  {"tidal tables replicas books 5"},
		"tidal tables prefer":    {"tidal tables prefer orders --zone west", "tidal tables prefer orders --none"},
		"tidal tables read-only": {"tidal tables read-only books on"},
		"tidal tables limit": {
			"tidal tables limit orders --size 8GiB --writes 500 --reads 2000",
			"tidal tables limit --default --size 2GiB",
			"tidal tables limit etcd --size none --txn-ops 16384 --request-size 10MiB",
		},
		"tidal tables usage":   {"tidal tables usage kube --depth 2", "tidal tables usage sessions --separator :"},
		"tidal tables history": {"tidal tables history books 1h", "tidal tables history kube manual --keep 24h", "tidal tables history --default --keep 24h"},
		"tidal tables compact": {"tidal tables compact events", "tidal tables compact events --to 2-1f3 --yes"},
		"tidal proxy": {
			"tidal proxy --dir /etc/billing/tidal --allow-user billing",
			"tidal proxy --listen unix:/run/billing/tidal.sock --dir /tls --endpoint https://node-a.example.com:8433",
		},
		"tidal access list":     {"tidal access list", "tidal access list billing"},
		"tidal access grant":    {"tidal access grant billing=writer --table invoices", "tidal access grant kube-apiserver=writer --table kube --etcd"},
		"tidal access revoke":   {"tidal access revoke billing --table invoices", "tidal access revoke billing --all"},
		"tidal access default":  {"tidal access default none"},
		"tidal access reset":    {"tidal access reset billing"},
		"tidal tables handover": {"tidal tables handover books --to b"},
		"tidal tables check":    {"tidal tables check books"},
		"tidal tables remove":   {"tidal tables remove scratch"},
		"tidal rows put": {
			"tidal rows put books moby-dick 'Call me Ishmael.'",
			"tidal rows put books cover - <cover.jpg",
			"tidal rows put locks leader me --if-none-match '*'",
			"tidal rows put app sessions/ada web-1 --ttl 30s",
			"tidal rows put counters offset -- -5",
		},
		"tidal rows get":      {"tidal rows get books moby-dick", "tidal rows get books moby-dick -o json --timeout 2s", "tidal rows get config app/db --at 14:05"},
		"tidal rows log":      {"tidal rows log config --prefix app/ --since 1h", "tidal rows log config app/db"},
		"tidal rows revert":   {"tidal rows revert config --prefix app/ --to 10m", "tidal rows revert config app/db --to 2-1f3 --dry-run"},
		"tidal rows show":     {"tidal rows show books moby-dick"},
		"tidal rows remove":   {"tidal rows remove books moby-dick", "tidal rows remove locks leader --if-match 2-1f3", "tidal rows remove app --prefix sessions/"},
		"tidal rows list":     {"tidal rows list books --prefix moby --limit 10", "tidal rows list books -o ndjson | gzip >books.ndjson.gz", "tidal rows list app --prefix jobs/ --count"},
		"tidal rows watch":    {"tidal rows watch app --prefix config/", "tidal rows watch app config/color --after 2-1f3 -o ndjson"},
		"tidal rows txn":      {"tidal rows txn app finish-job.json"},
		"tidal leases grant":  {"tidal leases grant app --ttl 30s"},
		"tidal leases list":   {"tidal leases list app"},
		"tidal leases show":   {"tidal leases show app 694d77aa9e38260f"},
		"tidal leases renew":  {"tidal leases renew app 694d77aa9e38260f"},
		"tidal leases remove": {"tidal leases remove app 694d77aa9e38260f"},
		"tidal leases locks":  {"tidal leases locks app"},
		"tidal lock":          {"tidal lock app migrate -- ./migrate up", "tidal lock app nightly --no-wait -- sh -c 'echo $TIDAL_LOCK_TOKEN'"},
		"tidal rows load": {
			"tidal rows load books books.ndjson.gz",
			"tidal rows list books -o json | tidal rows load copy -",
			"tidal rows load prices prices.csv --key-column SKU --value-column Price",
			"consul kv export shop/ | tidal rows load shop -",
		},
		"tidal etcd import": {
			"tidal etcd import --from http://127.0.0.1:2379 --table etcd",
			"tidal etcd import --from https://etcd-1:2379 --table kube --etcd-cacert ca.crt --stop-writers ./stop-apiservers",
		},
		"tidal etcd export": {"tidal etcd export --table etcd --to http://127.0.0.1:2379"},
		"tidal backup create": {
			"tidal backup create full.gz",
			"tidal backup create hourly.gz --since full.gz --exclude cache",
			"tidal backup create s3://backups/full.gz.age --recipient $RECIPIENT",
			"tidal backup create rescue.gz --allow-stale",
		},
		"tidal backup keygen": {"tidal backup keygen backup.key"},
		"tidal backup run":    {"tidal backup run s3://backups/prod --recipient $RECIPIENT --keep 14d", "tidal backup run /mnt/backups/prod --no-encryption"},
		"tidal backup status": {"tidal backup status s3://backups/prod --max-age 5m"},
		"tidal backup list":   {"tidal backup list full.gz"},
		"tidal backup verify": {"tidal backup verify full.gz", "tidal backup verify full.gz hourly.gz", "tidal backup verify s3://backups/prod --identity backup.key"},
		"tidal backup restore": {
			"tidal backup restore s3://backups/prod --identity backup.key --to 2027-01-12T14:05:00Z",
			"tidal backup restore full.gz hourly.gz",
			"tidal backup restore full.gz --table books --as books-restored",
		},
		"tidal bench": {"tidal bench --duration 30s", "tidal bench --rate 200 --reads 90 --size 4KiB", "tidal bench --verify --rate 200 --duration 5m"},
	}
}

func clusterExamples() map[string][]string {
	return map[string][]string{
		"tidal status":           {"tidal status", "tidal status --cluster prod -o json"},
		"tidal clients":          {"tidal clients", "tidal clients --sort=-bytes --filter table=orders", "tidal clients --slow"},
		"tidal events":           {"tidal events", "tidal events --kind admin --table orders", "tidal events --follow"},
		"tidal top":              {"tidal top", "tidal top --once --sort=-lag --filter state!=serving"},
		"tidal check":            {"tidal check", "tidal check --max-lag 1000 --min-ready 3 --min-cert-ttl 14d"},
		"tidal wait ready":       {"tidal wait ready --node c --timeout 5m"},
		"tidal wait caught-up":   {"tidal wait caught-up --node c"},
		"tidal node list":        {"tidal node list"},
		"tidal node add":         {"tidal node add d=node-d.example.com", "tidal node add d=10.0.0.4 --ssh d=admin@node-d.example.com --zone d=rack-2"},
		"tidal cluster reclaim":  {"tidal cluster reclaim prod a=node-a.example.com b=node-b.example.com c=node-c.example.com"},
		"tidal cluster create":   {"tidal cluster create prod a=node-a.example.com b=node-b.example.com c=node-c.example.com"},
		"tidal node drain":       {"tidal node drain c --ttl 30m --wait"},
		"tidal node undrain":     {"tidal node undrain c"},
		"tidal node restart":     {"tidal node restart c --wait"},
		"tidal node replace":     {"tidal node replace c"},
		"tidal node remove":      {"tidal node remove d e", "tidal node remove d --dead", "tidal node remove d --cancel"},
		"tidal cluster init":     {"tidal cluster init --members a,b"},
		"tidal cluster prefer":   {"tidal cluster prefer --zone east --zone west", "tidal cluster prefer --none"},
		"tidal cluster balance":  {"tidal cluster balance", "tidal cluster balance --dry-run", "tidal cluster balance on --repair-after 30m"},
		"tidal cluster recover":  {"tidal cluster recover --data /var/lib/tidal/data --dry-run", "tidal cluster recover --data /var/lib/tidal/data --data /mnt/snapshot"},
		"tidal cluster level":    {"tidal cluster level"},
		"tidal cluster finalize": {"tidal cluster finalize"},
		"tidal roll": {
			"tidal roll",
			"tidal roll --dry-run",
			"tidal roll --binary ./tidal-new --pause-after 1",
			"tidal roll --driver exec --command patch-ssh",
			"tidal roll --cluster pg --command patch-ssh --if reboot-required",
		},
		"tidal switchover": {
			"tidal switchover --cluster pg --to b",
			"tidal switchover --cluster pg --dry-run",
			"tidal switchover --cluster valkey --from a",
		},
		"tidal roll resume":   {"tidal roll resume"},
		"tidal roll rollback": {"tidal roll rollback"},
		"tidal roll stage":    {"tidal roll stage --binary ./tidal-new"},
		"tidal roll history":  {"tidal roll history"},
		"tidal roll show":     {"tidal roll show 7"},
		"tidal roll abort":    {"tidal roll abort", "tidal roll abort --force --reason 'node c is gone for good'"},
	}
}

func setupExamples() map[string][]string {
	return map[string][]string{
		"tidal": {
			"tidal dev --dir ./dev --detach",
			"tidal roll --cluster dev",
			"tidal top --cluster dev",
			"tidal help rows put",
		},
		"tidal serve":      {"tidal serve --config /etc/tidal/tidal.toml", "tidal serve --single --node-data ./data"},
		"tidal dev":        {"tidal dev --dir ./dev --detach", "tidal dev status --dir ./dev", "tidal dev stop --dir ./dev"},
		"tidal dev status": {"tidal dev status --dir ./dev"},
		"tidal dev stop":   {"tidal dev stop --dir ./dev"},
		"tidal context add": {
			"tidal context add prod --endpoint https://node-a:8433 --ca bundle.crt --cert tls.crt --key tls.key",
			"tidal context add local --endpoint http://127.0.0.1:8433 --use",
			"tidal context add pg --profile patroni --node a=db-a --node b=db-b --node c=db-c --secret PATRONI_AUTH",
			"tidal context add etcd --profile etcd --node a=etcd-a --node b=etcd-b --node c=etcd-c --ca ca.crt --cert tls.crt --key tls.key",
			"tidal context add pg --profile patroni --statefulset pg --namespace db --node pg-0=pg-0.pg.db.svc --node pg-1=pg-1.pg.db.svc",
			"tidal context add cache --profile valkey --node a=db1:7000 --node b=db2:7000 --secret REDISCLI_AUTH --command 'ssh {host} docker restart valkey'",
			"tidal context add pg --profile patroni --force",
		},
		"tidal context list":   {"tidal context list"},
		"tidal context show":   {"tidal context show prod"},
		"tidal context use":    {"tidal context use prod"},
		"tidal context remove": {"tidal context remove dev"},
		"tidal config example": {"tidal config example >tidal.toml"},
		"tidal config check":   {"tidal config check /etc/tidal/tidal.toml"},
		"tidal config explain": {"tidal config explain --config /etc/tidal/tidal.toml"},
		"tidal certs gen":      {"tidal certs gen --cluster prod --wildcard '*.db.example.com'", "tidal certs gen --cluster prod --node a=node-a --node b=node-b --node c=node-c"},
		"tidal certs issue":    {"tidal certs issue client shop=writer --table orders", "tidal certs issue node d=node-d --dir certs"},
		"tidal certs renew":    {"tidal certs renew --cluster prod", "tidal certs renew --dir certs --no-delivery"},
		"tidal certs revoke":   {"tidal certs revoke shop", "tidal certs revoke shop --replaced", "tidal certs revoke lost.crt --reason 'lost laptop'", "tidal certs revoke 3f9c0a7be1d24c58"},
		"tidal certs check":    {"tidal certs check", "tidal certs check certs", "tidal certs check --name tidal.example.com", "tidal certs check --server node-a.example.com:8433"},
		"tidal certs reload":   {"tidal certs reload"},
		"tidal certs rotate":   {"tidal certs rotate --dir certs --dry-run"},
		"tidal debug bundle":   {"tidal debug bundle report.tar.gz"},
		"tidal debug state":    {"tidal debug state --data /var/lib/tidal/data"},
		"tidal completion":     {"tidal completion bash >~/.local/share/bash-completion/completions/tidal", "tidal completion fish | source"},
		"tidal version":        {"tidal version"},
	}
}

func autoCertsExamples() map[string][]string {
	return map[string][]string{
		"tidal join":               {"tidal join -", "tidal join - --config d.toml --data d"},
		"tidal certs auto on":      {"tidal certs auto on --dir certs", "tidal certs auto on --dir certs --cert-ttl 7d"},
		"tidal certs token node":   {"tidal certs token node d=node-d.example.com"},
		"tidal certs token client": {"tidal certs token client billing=writer --table invoices", "tidal certs token client report=reader --table orders --cert-ttl 365d"},
		"tidal certs enrol": {
			"tidal certs enrol - --dir billing",
			"tidal certs enrol --dir billing --daemon --exec 'systemctl reload billing'",
		},
		"tidal certs names list":    {"tidal certs names list"},
		"tidal certs names add":     {"tidal certs names add tidal.example.com"},
		"tidal certs names remove":  {"tidal certs names remove 10.0.0.1 --node a"},
		"tidal certs export pem":    {"tidal certs export pem shop.pem --client shop"},
		"tidal certs export pkcs12": {"tidal certs export pkcs12 shop.p12 --client shop", "tidal certs export pkcs12 trust.p12 --truststore --password-file password"},
		"tidal certs enrolled":      {"tidal certs enrolled"},
		"tidal certs issuer list":   {"tidal certs issuer list"},
		"tidal certs issuer add":    {"tidal certs issuer add d --dir certs"},
		"tidal certs issuer remove": {"tidal certs issuer remove a", "tidal certs issuer remove a --compromised --dir certs"},
	}
}
