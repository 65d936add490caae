package main

import (
	"strings"

	"tidal/node/kit/fault"
)

// goodLines returns valid arguments and flags for each command. The tests spoil one at a time.
func goodLines() map[string]string {
	const self = "certs/nodes/a/tls.crt"
	return map[string]string{
		"context list": "", "context show": "dev", "context use": "dev", "context remove": "dev", "context reset": "dev",
		"switchover":  "--yes",
		"context add": "new --endpoint=https://127.0.0.1:1",

		"serve": "--check --config=node.toml", "dev": "--dir=dev", "dev stop": "--dir=dev", "dev status": "--dir=dev", "config example": "", "config check": "node.toml", "__manual": ".", "config explain": "--config=node.toml",
		"tables list": "", "tables create": "t", "tables show": "t", "tables move": "t --from=a --to=b", "tables handover": "t",
		"tables check": "t", "tables remove": "t --yes", "tables compact": "t --yes",
		"rows put": "t k v", "rows get": "t k", "rows show": "t k", "rows remove": "t k", "rows list": "t", "rows load": "t rows.ndjson",
		"rows watch": "t", "rows log": "t", "rows revert": "t --to=1h --yes", "rows txn": "t rows.ndjson", "lock": "t l true", "leases grant": "t --ttl=5s", "leases list": "t", "leases locks": "t",
		"leases show": "t 1f", "leases renew": "t 1f", "leases remove": "t 1f",
		"tables replicas": "t 3", "node remove": "b --yes", "cluster balance": "", "tables history": "t 1h", "tables read-only": "t on",
		"tables limit": "t --txn-ops=256", "proxy": "--dir=new", "cluster prefer": "--zone=west", "tables prefer": "t --zone=west",
		"tables usage": "t", "clients": "", "events": "", "access default": "all", "debug bundle": "new.tar.gz",
		"access list": "app", "access grant": "app=reader --table=t", "access revoke": "app --table=t", "access reset": "app --yes",
		"etcd import": "--from=https://127.0.0.1:1 --table=t", "etcd export": "--to=https://127.0.0.1:1 --table=t",
		"status": "", "top": "", "check": "", "bench": "", "wait ready": "", "wait caught-up": "",
		"node list": "", "node drain": "b", "node undrain": "b", "node restart": "b", "node replace": "b --yes",
		"cluster create": "new a=127.0.0.1", "cluster reclaim": "new a=127.0.0.1", "node add": "d=127.0.0.1",
		"cluster init": "--members=a,b --yes", "cluster level": "", "cluster finalize": "--yes",
		"roll": "--yes", "roll status": "", "roll watch": "", "roll pause": "", "roll resume": "", "roll abort": "",
		"roll rollback": "--yes", "roll stage": "--binary=text", "roll history": "", "roll show": "1",
		"certs gen": "--dir=new --cluster=prod --node=a", "certs ca init": "--dir=new --cluster=prod",
		"certs issue node": "b --dir=certs", "certs issue client": "app=reader --dir=certs",
		"certs csr": "--dir=new --cluster=prod --node=b", "certs sign": "text --dir=certs --node=b", "certs renew": "--dir=certs",
		"certs check":       "certs",
		"certs bundle show": "--dir=certs", "certs bundle add": "certs/bundle.crt --dir=certs", "certs bundle remove": strings.Repeat("a", 64) + " --dir=certs",
		"certs export k8s": "secret --dir=certs", "certs reload": "", "certs revoke": self,
		"certs export pem": "out.pem --dir=certs --client=admin", "certs export pkcs12": "out.p12 --dir=certs --client=admin --password-file=text",
		"certs auto on": "--dir=certs", "certs token node": "d=localhost", "certs token client": "app=reader", "certs enrol": "--dir=new",
		"certs confirm":  "app",
		"certs enrolled": "", "certs revoked": "", "certs issuer list": "", "certs issuer add": "a --dir=certs", "certs issuer remove": "a",
		"certs names list": "", "certs names add": "lb.example.com", "certs names remove": "lb.example.com",
		"join":         "- --config=joined.toml --data=joined",
		"certs rotate": "--dir=certs", "certs rotate status": "--dir=certs", "certs rotate rollback": "--dir=certs",
		"backup keygen": "new.key", "backup run": "archive --no-encryption", "backup status": "archive",
		"backup create": "new.gz", "backup list": "text", "backup verify": "text", "backup restore": "text", "cluster recover": "--data=data --yes",
		"debug identity": "--data=data", "debug state": "--data=data", "debug log": "--data=data",
		"completion bash": "", "completion zsh": "", "completion fish": "", "__complete": "", "version": "",
	}
}

// takesMany returns the variadic commands, each with its error for no arguments, or "" if that
// is valid.
func takesMany() map[string]string {
	return map[string]string{
		"certs issue node": "no node or client is named", "certs issue client": "no node or client is named", "certs check": "",
		"certs renew": "", "certs reload": "", "roll show": "",
		"certs enrol": "",
		"lock":        "argument COMMAND is missing", "rows watch": "argument TABLE is missing",
		"rows log": "argument TABLE is missing", "rows revert": "argument TABLE is missing",
		"certs names add": "NAME-OR-IP is missing", "certs names remove": "NAME-OR-IP is missing",
		"cluster create": "no node is named", "cluster reclaim": "no node is named", "node add": "no node is named",
		"node remove":   "argument NODE... is missing",
		"backup verify": "argument FILE|- is missing", "backup restore": "argument FILE|- is missing",
	}
}

// badValues returns invalid values by "--flag", or by "command --flag" for a special meaning.
// An empty row means that any text is valid.
func badValues() map[string][]wrong {
	durations := func(flag string, more ...string) (all []wrong) {
		for _, v := range append([]string{"soon", "5", "1s1", "s", "-1s", "9999999999h"}, more...) {
			all = append(all, wrong{value: v, says: "--" + flag})
		}
		return all
	}
	each := func(says string, values ...string) (all []wrong) {
		for _, v := range values {
			all = append(all, wrong{value: v, says: says})
		}
		return all
	}
	moments := func(flag string) []wrong { return each("--"+flag, "0", "0-7", "25:00", "2027-13-01", "yesterday") }
	var text []wrong
	dir := []wrong{{value: "text", says: "text", code: fault.Config}, {value: "text/x", says: "text", code: fault.Config}}
	nodes := each("node", "B", "b_", "-b", "b c", strings.Repeat("b", 64))
	names := each("cluster", "Prod", "pr od", "-p", "p/q", strings.Repeat("p", 300))
	rows := map[string][]wrong{
		// selection of the cluster
		"--cluster":  append(each("has no cluster", "nowhere", "devv", "DEV"), wrong{value: "pro", says: "did you mean prod?"}),
		"--endpoint": each("endpoint", "ftp://a", "a:1", "nohost", "https://", "https://a:99999", "https://a:1/x", "https://a:1?q", "https://u:p@a:1", "https://a:1#f", "https://a:0", "https://:1", "https://a b:1"),
		"--ca":       each("go with --endpoint", "nowhere"), "--cert": each("go with --endpoint", "nowhere"), "--key": each("go with --endpoint", "nowhere"),
		"certs check --cluster": each("has no cluster", "nowhere"),
		"access grant --table":  each("table name", "T", "a b"), "access revoke --table": each("table name", "T"), "--etcd": text, "--no-grants": text,
		"--history": each("want a retention", "10m", "1", "off", "-1h", "366d"),

		"--output": each("unknown form", "yaml", "JSON", "table,json"),

		// certificates
		"certs gen --cluster": names, "certs ca init --cluster": names, "certs csr --cluster": names,
		"certs check --server": each("--server takes neither files", "localhost"), "certs check --node": each("--node goes with --server", "a"),
		"--dir":      dir,
		"dev --dir":  dir,
		"--node":     nodes,
		"--name":     each("name", "a b", "-a", "a..b", "10.0.0.1:5000", "https://a"),
		"--client":   each("client", "app", "app=", "=reader", "a b=reader", "app=admn"),
		"--cert-ttl": durations("cert-ttl", "0", "0d", "-3d", "213504d", "99999999999999d", "d"),
		"--wildcard": each("wildcard", "db.example.com", "*.com", "*.*.example.com"),
		"--allow":    each("name", "a b", "-a", "10.0.0.0/33", "https://a"),
		"--retired":  text, "certs confirm --file": text, "certs confirm --dir": text, "--no-common-name": text,
		"--any-name": text, "--overwrite": text, "--all": text, "--rekey": text, "--force": text, "--dry-run": text,
		"--statefulset": each("exclude", "s"), "--service": each("no --statefulset", "s"), "--namespace": each("namespace", "N", "a b"),
		"certs gen --namespace": each("no --statefulset", "n"), "--cluster-domain": each("no --statefulset", "d"),
		"certs gen --nodes":       each("no --statefulset", "3"),
		"certs export pem --node": each("exclude each other", "a"), "certs export pkcs12 --node": each("exclude each other", "a"),
		"--password-file": {{value: "nowhere", says: "nowhere", code: fault.Config}}, "--truststore": text, "--replaced": text,
		"certs export k8s --node": each("no certificate of node/", "b", "../a"), "certs export k8s --client": each("no certificate of client/", "b", "../a"),
		"--clients-ready": each("--clients-ready", "soon"),
		"--soak":          durations("soak"),
		"--reason":        text,

		// a node and its configuration: see badKeys
		"--config": {{value: "nowhere.toml", says: "nowhere.toml: no such file", code: fault.Config}}, "--single": text, "--file-only": text, "--check": text,
		"--log-format": each("unknown --log-format", "xml", "JSON"), "--log-level": each("unknown --log-level", "loud", "INFO"),
		"--data":  {{value: "nowhere", says: "nowhere is no data directory", code: fault.Config}, {value: "text", says: "text", code: fault.Config}, {value: "certs", says: "certs is no data directory", code: fault.Config}},
		"--group": text, "debug log --from": text, "debug log --limit": each("--limit", "0", "-1"),
		"dev --nodes": each("want 1 to 5", "0", "-1", "6"), "--detach": text,

		// tables, rows, nodes
		"--replicas":       each("--replicas", "0", "-1", "8"),
		"bench --replicas": each("--replicas", "-1", "8"),
		"--from":           each("--from", "B", "a b"), "--to": each("--to", "B", "a b"), "--no-wait": text,
		"switchover --from": text, "switchover --to": text, "switchover --skip": text, // Only a recipe has nodes to compare them with.
		"rows list --from": text, "rows list --to": text, "--after": text, "--prefix": text, "--limit": each("--limit", "-1"),
		"--duration": durations("duration", "0s"), "tables handover --ttl": durations("ttl", "0s", "25h"),
		"--timeout":         durations("timeout", "0s"),
		"--consistency":     each("--consistency", "strong", "Local"),
		"--if-match":        each("--if-match", "0", "2.1", "x-y", "2-", "2-12,2-13", `W/"2-12"`),
		"--if-none-match":   each("--if-none-match", "2-12", "**"),
		"--idempotency-key": each("--idempotency-key", strings.Repeat("k", 257)),
		"--batch":           each("--batch", "0", "-1", "10001"), "--whole": text,
		"rows put --ttl": durations("ttl", "0s"), "leases grant --ttl": durations("ttl", "0s"), "lock --ttl": durations("ttl", "1s"),
		"--lease": each("--lease", "0", "x", "-1", strings.Repeat("f", 17)), "--max-wait": durations("max-wait", "0s"), "--holder": text,
		"--at": moments("at"), "rows watch --after": moments("after"), "rows log --since": moments("since"), "--until": moments("until"), "rows log --client": text,
		"rows revert --to": moments("to"), "tables compact --to": moments("to"), "backup restore --to": moments("to"), "--expiry": text, "--skip-changed": text, "--in-parts": text, "--accept-loss": text, "--newest": text,
		"tables history --keep": durations("keep", "366d", "1ms"), "backup run --keep": durations("keep", "59m"), "backup run --every": durations("every", "1ms", "2h"),
		"--base-every": durations("base-every", "1s"), "--max-age": durations("max-age", "0s"), "backup run --rate": each("--rate", "0", "fast"),
		"backup create --recipient": each("--recipient", "age1", "AGE-SECRET-KEY-1X"), "backup run --recipient": each("exclude each other", "age1"), "--no-encryption": text,
		"--identity":                  {{value: "nowhere", says: "nowhere", code: fault.Config}, {value: "text", says: "no private key", code: fault.Config}},
		"backup run --metrics-listen": {{value: "x", says: "--metrics-listen", code: fault.Config}}, "--s3-endpoint": text, "--instance-credentials": text,
		"--acknowledge": text, "--continue": text,
		"--keys-only": text, "--count": text, "--no-history": text, "--previous": text,
		"--txn-ops": each("--txn-ops", "0", "127", "16385", "many"), "--request-size": each("--request-size", "1MiB", "17MiB", "large"),
		"proxy --listen": each("--listen", "0.0.0.0:2379", ":2379", "127.0.0.1", "example.com:2379", "unix:", "unix:@name"), "proxy --endpoint": text,
		"proxy --etcd-progress-interval": each("--etcd-progress-interval", "0s", "soon"),
		"--dead":                         text, "--cancel": text, "--repair-after": durations("repair-after", "0s", "4s", "721h"),
		"--issuer": text, "--via": text, "--daemon": text, "--exec": text, "--compromised": text, "--serial-only": text, "--no-delivery": text, "join --data": text,
		"--operator": text, "--yes": text, "--wait": text, "--hold": text, "--safe": text, "--verbose": text, "--ttl": durations("ttl", "0s", "999ms", "25h"),
		"--ssh": each("--ssh", "x", "z=x", "a="), "--zone": each("zone", "x", "z=x", "a=A b"), "--files": text,
		"cluster prefer --zone": each("--zone", "a b", "east,", "east,east", "a,b,c,d,e,f,g,h,i"), "tables prefer --zone": each("--zone", "a=b"), "--none": text,
		"--members": each("--members", "a,a", "A,b", "a,,b", ","),

		// moving in and out
		"rows load --format": each("unknown --format", "xml", "CSV"), "--quoting": each("unknown --quoting", "excel"), "--separator": each("--separator", ";;", `"`), "--encoding": each("unknown --encoding", "utf-7"),
		"--key-column": each("are both", "Value"), "--value-column": each("are both", "key"), "--no-header": text, "--stop-writers": text, "--allow-lower-revision": text, "--leave-writable": text,
		"etcd import --from": each("--from", "etcd", "ftp://a:1", "http://a:1/v3", "http://u:p@a:1", "http://a:1,https://b:1"), "etcd export --to": each("--to", "etcd"),
		"--etcd-cacert": {{value: "nowhere", says: "nowhere", code: fault.Config}, {value: "text", says: "no certificate", code: fault.Config}},
		"--etcd-cert":   each("go together", "text"), "--etcd-key": each("go together", "text"), "--etcd-user": each("no password", "root"),

		// backups
		"--kube-context": nil, "--cluster-id": {{value: "12", says: "not 32 hexadecimal digits", code: fault.Config}}, "--use": nil,

		"--table": each("--table", "T", "a b"), "--as": each("--as", "T", "a,b"), "backup create --rate": each("--rate", "0", "63KiB", "1MBit", "fast"),
		"--exclude": each("--exclude", "T", "a b"), "--allow-stale": text,
		"--since": {{value: "nowhere", says: "nowhere", code: fault.Config}, {value: "text", says: "not a tidal backup", code: fault.Config}},

		// rolls
		"--only": {{value: "nowhere", says: "nowhere", asks: true}}, "--skip": {{value: "nowhere", says: "nowhere", asks: true}},
		"roll rollback --only": text, "roll rollback --skip": text, // known wrong only once the nodes have said what they ran before
		"roll rollback --binary": each("takes no --binary", "text"), "roll rollback --upgrade-to": each("takes no --upgrade-to", "v2"), "--by-zone": text, "--allow-unavailable": text,
		"--stop-unchecked":      each("--stop-unchecked goes with", "etcd"),
		"--disposable":          text,
		"--change":              text,
		"--allow-data-loss":     text,
		"--allow-config-change": text,
		"--if":                  text, "--shares-hosts": each("--shares-hosts goes with", "etcd"),
		"--max-unavailable": each("--max-unavailable", "0", "-1"), "--pause-after": each("--pause-after", "-1"), "--max-refusals": text,
		"--trial": durations("trial"), "--rollback-on-failure": text, "--settle": durations("settle"), "--stall": durations("stall", "0s", "999ms"),
		"--upgrade-to": text, "--binary": {{value: "nowhere", says: "nowhere", code: fault.Config}, {value: "certs", says: "certs", code: fault.Config}},
		"--driver": each("unknown driver", "ssh", "Exec"), "--command": each("go together", "true"), "--hook-before": text, "--hook-after": text,
		"--hook-undo":            text,
		"--hook-before-handover": text,
		"--hook-after-handover":  text,
		"--plan":                 {{value: "nowhere", says: "nowhere", code: fault.Config}, {value: "text", says: "text is not a plan", code: fault.Config}}, "--out": text,

		"context add --profile":      each("--endpoint and --profile exclude each other", "etcd"),
		"context add --node":         each("a node such as a=h goes with --profile", "a=h"),
		"context add --set":          each("--set goes with --profile", "port=1"),
		"context add --unit":         each("--unit goes with --profile", "etcd"),
		"context add --statefulset":  each("--statefulset goes with --profile", "s"),
		"context add --namespace":    each("--namespace goes with --profile", "n"),
		"context add --command":      each("--command goes with --profile", "true"),
		"context add --shares-hosts": each("--shares-hosts goes with --profile", "etcd"),
		"context add --secret":       each("--secret goes with --profile", "A"),

		// watching and measuring
		"--max-lag": each("--max-lag", "-1"), "--min-ready": each("--min-ready", "-1"),
		"--ignore-degraded": text,
		"--min-cert-ttl":    durations("min-cert-ttl", "-1d"),
		"--once":            text, "--sort": each("cannot sort by", "colour", "--lag"), "--filter": each("filter", "weight>3", "/(/", strings.Repeat("a", 1025)),
		"--interval": durations("interval", "1ms", "2m"), "--read-only": text, "--theme": each("no theme", "pink"), "--ascii": text,
		"--clients": each("--clients", "-1", "10001"), "--writers": each("--writers", "-1", "10001"), "--readers": each("--readers", "-1", "10001"),
		"--reads": each("--reads", "-1", "101", "NaN", "Inf"), "--tables": each("--tables", "0", "10001"), "--keys": each("--keys", "0", "1000000001"),
		"--size": each("--size", "-1", "1.5", "2MiB", "1KBit", "x"), "--rate": each("--rate", "0", "-1", "NaN", "Inf", "1e300"), "--warmup": durations("warmup"), "--native": text, "--direct": text, "--verify": text,
		"--describe": text,

		// a shared cluster
		"tables limit --size": each("--size", "0", "-1", "63KiB", "large", "2000TiB"), "--default": text,
		"tables limit --writes": each("--writes", "0", "-1", "1.5", "many"), "tables limit --reads": each("--reads", "0", "-1", "1000000001"),
		"--depth": each("--depth", "-1", "17"), "tables usage --separator": each("--separator", "123456789"), "--slow": text, "--follow": text,
		"--kind": each("--kind", "Admin", "audit"), "events --client": each("client", "a b", "App"), "events --table": each("table name", "T"),
		"certs token client --table": each("table name", "T", "a b"),
		"certs issue client --table": each("table name", "T", "a b"),
		"certs sign --table":         each("table name", "T", "a b"),
		"--drop-roles":               text,
		"--allow-user":               each("no user of this machine", "no such user", "-1", "4294967296"),
		"backup restore --dir":       text,
	}
	for key := range badKeys() {
		rows["--"+strings.NewReplacer(".", "-", "_", "-").Replace(key)] = text
	}
	return rows
}

// badLine is an invalid command line with its expected error.
type badLine struct {
	line string
	says string
	asks bool // after it was said of which cluster
}

// badArguments returns command lines with invalid arguments. Two single quotes stand for an
// empty argument.
func badArguments() []badLine {
	long := strings.Repeat("k", 16385)
	var lines []badLine
	for _, called := range []string{"tables create", "tables show", "tables move --from=a --to=b", "tables handover", "tables check", "tables remove --yes", "rows list", "rows load"} {
		for _, name := range []string{"''", "T", "t.x", "t/x", strings.Repeat("t", 65), "-t", "\xff"} {
			more := ""
			if called == "rows load" {
				more = " rows.ndjson"
			}
			lines = append(lines, badLine{line: called + " -- " + name + more, says: "table name"})
		}
	}
	for _, called := range []string{"rows get", "rows show", "rows remove", "rows put"} {
		more := ""
		if called == "rows put" {
			more = " v"
		}
		lines = append(
			lines,
			badLine{line: called + " T k" + more, says: "table name"}, badLine{line: called + " t ''" + more, says: "key is empty"},
			badLine{line: called + " t " + long + more, says: "16385 bytes"},
		)
	}
	lines = append(lines, badRecipes()...)
	for _, called := range []string{"node drain", "node undrain", "node restart", "node replace --yes", "node remove", "certs reload"} {
		for _, name := range []string{"''", "B", "b_", "../b", strings.Repeat("b", 64)} {
			lines = append(lines, badLine{line: called + " " + name, says: "node id"})
		}
	}
	return append(
		lines,
		badLine{line: "roll show 0", says: `"0" is not a roll id`}, badLine{line: "roll show -- -1", says: `"-1" is not a roll id`},
		badLine{line: "roll show last", says: `"last" is not a roll id`}, badLine{line: "roll show 1 2", says: `unexpected argument "2"`},
		badLine{line: "certs enrol --dir=new - tidal1_secret", says: `unexpected argument "tidal1_…"`}, badLine{line: "join tidal1_cut", says: "cut off"},
		badLine{line: "certs issue node B --dir=certs", says: `"B"`}, badLine{line: "certs issue node b= --dir=certs", says: "has no name or address after the ="},
		badLine{line: "certs issue node '' --dir=certs", says: "node"}, badLine{line: "certs issue node b=x, --dir=certs", says: "name"},
		badLine{line: "certs issue node b b --dir=certs", says: "twice"},
		badLine{line: "certs issue client app --dir=certs", says: "has no role"}, badLine{line: "certs issue client app=admn --dir=certs", says: "admn"},
		badLine{line: "certs issue client A_/=reader --dir=certs", says: "A_/"}, badLine{line: "certs issue client '' --dir=certs", says: "client"},
		badLine{line: "certs renew node/z --dir=certs", says: "node/z"}, badLine{line: "certs renew a --dir=certs", says: `"a"`}, badLine{line: "certs renew '' --dir=certs", says: `""`},
		badLine{line: "certs check certs/nodes/a/tls.crt --name=a:1", says: "port"},
		badLine{line: "certs check --server=:8433", says: "not a server address"},
		badLine{line: "certs check --server=a:b:c", says: "not a server address"}, badLine{line: "certs check --server=a:99999", says: "not a server address"}, badLine{line: "certs check --server=https://", says: "not a server address"},
		badLine{line: "certs bundle remove zz --dir=certs", says: "zz"}, badLine{line: "certs bundle remove '' --dir=certs", says: "fingerprint"},
		badLine{line: "certs bundle remove " + strings.Repeat("a", 64) + " --dir=certs", says: "aaaa"},
		badLine{line: "certs export k8s S_ --dir=certs", says: "S_"}, badLine{line: "certs export k8s '' --dir=certs", says: `""`},
		badLine{line: "certs revoke 12ab", says: "not a complete serial number"}, badLine{line: "certs revoke ''", says: "argument FILE-OR-SERIAL is empty"},
		badLine{line: "certs check ''", says: "argument DIR-OR-FILE is empty"}, badLine{line: "rows load t ''", says: "argument FILE|- is empty"},
		badLine{line: "sevre", says: "did you mean `tidal serve`"}, badLine{line: "help rwos", says: "did you mean `tidal rows`"},
		badLine{line: "-x", says: "unknown flag -x"}, badLine{line: "--xy=z", says: "unknown flag --xy"},
		badLine{line: "version --output", says: "needs a value"}, badLine{line: "completion tcsh", says: "no command `tidal completion tcsh`"},
	)
}

// badRecipes returns command lines that describe another system with one invalid flag.
func badRecipes() []badLine {
	const valid = "context add db --profile=etcd --node=x=x --node=y=y --node=z=z "
	var lines []badLine
	for says, flags := range map[string][]string{
		"node":  {"--node=a", "--node=A=h", "--node=a=", "--node=a=h;id", "--node=a=$(id)", "--node=a=-oProxyCommand=x", "--node=a=h\"", "--node=a=https://h", "--node=a=:::1", "--node=a=h:0", "--node=a=h:x"},
		"value": {"--set=colour=red", "--set=port=0", "--set=port=1;id", "--set=scheme=ftp", "--set=http_port=0", "--set=pg_sslmode=require"},
		"not the name of an environment variable": {"--secret=pass-word", "--secret=A=b"},
		"the unit":                   {"--unit=a;id", "--unit=-a"},
		"not a pod of":               {"--statefulset=s"},
		"has the placeholder {hots}": {"--command={hots}"},
		"not UTF-8":                  {"--command=\xff"},
		"go with --statefulset":      {"--namespace=n", "--kube-context=k"},
		"needs --ca":                 {"--cert=text", "--key=text"},
		"exclude each other":         {"--statefulset=s --command=reboot-ssh"},
	} {
		for _, flag := range flags {
			lines = append(lines, badLine{line: valid + flag, says: says})
		}
	}
	return lines
}

// badTogether are flags that exclude one another, or need one another.
func badTogether() []badLine {
	const gen = "certs gen --dir=new --cluster=prod "
	return []badLine{
		{line: "rows put t k v --if-match=2-12 --if-none-match=*", says: "exclude each other"},
		{line: "rows remove t k --if-match=* --if-none-match=*", says: "exclude each other"},
		{line: "rows put t k v --ttl=5s --lease=1f", says: "exclude each other"},
		{line: "rows remove t k --prefix=p", says: "--prefix excludes KEY"},
		{line: "rows list t --count --limit=1", says: "--count excludes"},
		{line: "rows watch t k --prefix=p", says: "exclude each other"},
		{line: "rows revert t", says: "--to is missing"},
		{line: "tables history --default", says: "needs --keep"},
		{line: "backup run archive", says: "--recipient is missing"},
		{line: "backup run archive --no-encryption=false", says: "--recipient is missing"},
		{line: "backup restore archive --to=2-1f3", says: "a moment of one table"},
		{line: "backup run archive --no-encryption --dir=certs --cluster=dev", says: "--dir excludes"},
		{line: "rows revert t --to=1h -o json", says: "needs --yes or --dry-run"},
		{line: "backup run s3:/bucket/prod --no-encryption", says: "s3://BUCKET/PREFIX"},
		{line: "backup status gs://bucket/prod", says: "s3://BUCKET/PREFIX"},
		{line: "backup status s3://bucket/prod --s3-endpoint=127.0.0.1:1", says: "not a URL"},
		{line: "leases grant t", says: "needs --ttl"},
		{line: "lock t l true --no-wait --max-wait=1s", says: "exclude each other"},
		{line: "lock t l -- ./nowhere", says: "the command cannot be run"},
		{line: "rows load t rows.ndjson --whole --batch=5", says: "--whole and --batch exclude each other"},
		{line: gen + "--node=a --statefulset=s", says: "--node and --statefulset exclude each other"},
		{line: gen + "--statefulset=s", says: "service"},
		{line: gen + "--statefulset=s --service=x --namespace=n", says: "nodes"},
		{line: gen + "--statefulset=s --service=x --namespace=n --nodes=-1", says: "nodes"},
		{line: gen + "--statefulset=s --service=x --namespace=n --nodes=1000000000", says: "nodes"},
		{line: gen + "--statefulset=S --service=x --namespace=n --nodes=3", says: `"S"`},
		{line: gen + "--statefulset=s --service=X --namespace=n --nodes=3", says: `"X"`},
		{line: gen + "--statefulset=s --service=x --namespace=N --nodes=3", says: `"N"`},
		{line: gen + "--statefulset=s --service=x --namespace=n --nodes=3 --cluster-domain=a..b", says: `"a..b"`},
		{line: gen, says: "node"},
		{line: "certs gen --dir=new --node=a", says: "--cluster is missing"},
		{line: gen + "--node=a --node=a", says: "twice"},
		{line: gen + "--node=a --client=x=reader --client=x=writer", says: "twice"},
		{line: gen + "--node=a --client=admin=reader", says: "admin"},
		{line: "certs ca init --dir=new", says: "--cluster is missing"},
		{line: "certs ca init --dir=new --cluster=prod --allow=example.com --any-name", says: "every name and also have a list of names"},
		{line: "certs csr --dir=new --cluster=prod", says: "0 are named"},
		{line: "certs csr --dir=new --cluster=prod --node=a --node=b", says: "one"},
		{line: "certs csr --dir=new --cluster=prod --node=a --client=x=reader", says: "one"},
		{line: "certs csr --dir=new --node=a", says: "--cluster is missing"},
		{line: "certs sign text --dir=certs", says: "--node"},
		{line: "certs sign text --node=a", says: "--dir is missing"},
		{line: "certs export k8s s --dir=certs --node=a --client=admin", says: "both a node and a client"},
		{line: "certs export k8s s", says: "--dir is missing"},
		{line: "certs renew --dir=certs node/a --all", says: "some are named"},
		{line: "access grant app --table=t", says: "a role and --table"},
		{line: "access grant app=admin --table=t", says: "reader or writer"},
		{line: "access grant app=Writer --table=t", says: "reader or writer"},
		{line: "certs check --server=a:b:c", says: "not a server address"},
		{line: "certs check certs/bundle.crt --name=localhost", says: "needs the certificate of a node"},
		{line: "certs check --server=127.0.0.1:1 --cluster=dev --ca=certs/bundle.crt", says: "--cluster cannot be combined"},
		{line: "certs check --server=127.0.0.1:1 --cert=certs/nodes/a/tls.crt", says: "go with --ca"},
		{line: "bench --writers=1 --clients=1", says: "do not go with"},
		{line: "bench --readers=1 --reads=50", says: "do not go with"},
		{line: "bench --clients=0", says: "no clients"},
		{line: "bench --writers=0 --readers=0", says: "no clients"},
		{line: "roll --plan=text --only=a --yes", says: "--only and --plan"},
		{line: "roll rollback --yes --binary=text", says: "rollback takes no --binary"},
		{line: "roll rollback --yes --upgrade-to=v2", says: "rollback takes no --upgrade-to"},
		{line: "roll --yes --driver=exec", says: "go together"},
		{line: "roll --yes --by-zone", says: "--by-zone needs a --max-unavailable"},
		{line: "roll --yes --driver=manual --command=x", says: "go together"},
		{line: "roll --yes --driver=exec --command=true --binary=text", says: "--binary goes with --driver inplace", asks: true},
		{line: "roll --yes --driver=exec --command=true --rollback-on-failure", says: "--rollback-on-failure needs --binary"},
		{line: "context add pg --profile=patroni", says: "--node is missing"},
		{line: "context add pg --profile=patroni --force", says: "--node is missing"},
		{line: "context add pg --profile=redis", says: "there is no profile"},
		{line: "context add db --profile=etcd --node=a=h --node=b=h", says: "its own port"},
		{line: "context add pg --profile=patroni --node=a=a --node=b=b --cluster-id=12", says: "--cluster-id and --profile exclude each other"},
		{line: "roll abort --reason=gone", says: "--reason goes with --force"},
		{line: "roll init", says: "tidal context add NAME --profile"},
		{line: "roll unlock", says: "tidal roll abort --force"},
		{line: "roll stage", says: "--binary is missing"},
		{line: "tables replicas t 0", says: "want 1 to 7"},
		{line: "tables replicas t three", says: `N is "three"`},
		{line: "node remove b b", says: "named twice"},
		{line: "node remove b --dead --cancel", says: "exclude each other"},
		{line: "cluster prefer --none --zone=east", says: "exclude each other"},
		{line: "cluster balance of", says: "want on or off"},
		{line: "cluster balance off --dry-run", says: "--dry-run changes nothing"},
		{line: "node drain a --wait --no-wait", says: "exclude each other"},
		{line: "serve tidal.toml", says: "tidal serve --config FILE"},
		{line: "serve --data-dir=d", says: "did you mean --node-data?"},
		{line: "roll --out=plan.json", says: "--out needs --dry-run"},
		{line: "tables move t --from=a", says: `--to is ""`},
		{line: "tables move t --to=a", says: `--from is ""`},
		{line: "tables move t --from=a --to=a", says: "the same node"},
		{line: "cluster init --yes", says: "--members"},
		{line: "dev", says: "--dir is missing"},
		{line: "dev stop", says: "--dir is missing"},
		{line: "debug identity", says: "--data is missing"},
		{line: "debug state", says: "--data is missing"},
		{line: "debug log", says: "--data is missing"},
	}
}

// badKeys returns invalid values for each configuration key.
func badKeys() map[string]map[string]string {
	return map[string]map[string]string{
		"node.id": {"B": "node.id"}, "node.data": {"text": "text"}, "node.listen": {"x": "node.listen"}, "node.advertise": {"x": "node.advertise"},
		"node.zone": {"z/1": "node.zone"}, "metrics.listen": {"x": "metrics.listen"}, "node.drain_delay": {"16s": "node.drain_delay"}, "disk.ballast": {"x": "disk.ballast"}, "disk.reserve": {"x": "disk.reserve"}, "cluster.name": {"P": "cluster.name"},
		"etcd.progress_interval": {"0s": "etcd.progress_interval"}, "log.slow_request": {"0s": "log.slow_request"}, "disk.cache": {"x": "disk.cache"},
		"cluster.join": {"x": "cluster.join"}, "cluster.members": {"x": "cluster.members"}, "tls.ca": {"x": "tls"}, "tls.cert": {"x": "tls"}, "tls.key": {"x": "tls"},
		"tls.dir": {"~/tls": "which only a shell replaces"},
	}
}
