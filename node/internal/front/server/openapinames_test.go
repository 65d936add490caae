package server_test

import (
	"regexp"
	"strings"
	"testing"

	"tidal/node/api"
)

// operationID returns the name of a route's function in generated clients. Programs use these names, so they must not
// change. A route without a name here is called by its method and the words of its path, as getClusterLevel.
func operationID(line string) string {
	const table = " /v1/tables/{table}"
	if name, ok := map[string]string{
		"GET" + table + "/rows/{key}": "getRow", "HEAD" + table + "/rows/{key}": "headRow", "PUT" + table + "/rows/{key}": "putRow",
		"DELETE" + table + "/rows/{key}": "deleteRow", "GET" + table + "/rows": "scanRows", "POST" + table + "/rows": "writeBatch",
		"GET /v1/stream": "openStream", "POST /v1/proxy/{table}": "serveProxy", "PUT" + table + "/limits": "setLimits",

		"POST" + table + "/compact": "compactTable", "GET" + table + "/usage": "getTableUsage", "PUT /v1/cluster/defaults": "setClusterDefaults",
		"DELETE" + table + "/rows": "deleteRows", "POST" + table + "/txn": "runTransaction", "GET" + table + "/changes": "watchChanges",
		"GET" + table + "/leases": "listLeases", "POST" + table + "/leases": "grantLease", "GET" + table + "/leases/{lease}": "getLease",
		"POST" + table + "/leases/{lease}/renew": "renewLease", "DELETE" + table + "/leases/{lease}": "revokeLease", "GET" + table + "/locks": "listLocks",

		"GET /v1/tables": "listTables", "GET" + table: "getTable", "PUT" + table: "createTable", "DELETE" + table: "dropTable",
		"POST" + table + "/replicas": "moveReplica", "PUT" + table + "/replicas": "setReplicaCount", "PUT" + table + "/owner": "handOverTable",
		"PUT" + table + "/history": "setHistory", "PUT" + table + "/zones": "setPreferredZones",
		"POST" + table + "/load/begin": "beginLoad", "POST" + table + "/load/rows": "loadRows", "POST" + table + "/load/end": "endLoad",
		"GET" + table + "/export": "exportTable", "POST" + table + "/import": "importRows", "POST" + table + "/check": "checkTable",

		"GET /cluster/status/local": "getLocalStatus", "GET /cluster/events": "streamEvents", "POST /v1/cluster/init": "initCluster",
		"PUT /v1/cluster/balance": "setClusterBalance", "PUT /v1/cluster/level": "raiseClusterLevel", "POST /v1/cluster/removals": "removeNodes",

		"GET /v1/nodes": "listNodes", "GET /v1/node/binary": "listBinaries", "POST /v1/node/binary": "checkBinary", "PUT /v1/node/binary": "uploadBinary",
		"POST /v1/node/certs/reload": "reloadLocalCertificates", "POST /v1/nodes/{node}/certs/reload": "reloadCertificates",
		"GET /v1/certs/revoked": "listRevokedCertificates", "POST /v1/certs/revoked": "revokeCertificate", "PUT /v1/node/certs": "deliverCertificates",
		"GET /v1/certs/rotation": "getRotation", "PUT /v1/certs/rotation": "setRotation",

		"GET /v1/access": "listAccess", "PUT /v1/access/{client}": "createAccess", "DELETE /v1/access/{client}": "resetAccess",
		"POST /v1/access/{client}/grant": "grantAccess", "POST /v1/access/{client}/revoke": "revokeAccess",

		"GET /v1/rolls": "listRolls", "GET /v1/rolls/{roll}": "getRoll", "POST /v1/rolls": "startRoll",
	}[line]; ok {
		return name
	}
	for prefix, object := range map[string]string{"POST /v1/node/": "LocalNode", "POST /v1/nodes/{node}/": "Node", "POST /v1/rolls/{roll}/": "Roll"} {
		if action, ok := strings.CutPrefix(line, prefix); ok && !strings.Contains(action, "/") {
			return action + object
		}
	}
	method, path, _ := strings.Cut(line, " ")
	name := []string{strings.ToLower(method)}
	for _, word := range regexp.MustCompile(`[a-z]+`).FindAllString(regexp.MustCompile(`^/v1|\{\w+\}`).ReplaceAllString(path, ""), -1) {
		name = append(name, strings.ToUpper(word[:1])+word[1:])
	}
	return strings.Join(name, "")
}

// tagRules are the tags. A route has the first whose pattern matches its path.
func tagRules() []struct{ name, paths, about string } {
	return []struct{ name, paths, about string }{
		{"rows", `/rows|^/v1/stream|^/v1/proxy`, "Read and write rows."},
		{"history", `/(txn|changes|leases|locks)`, "Transactions, watches, leases and locks of history tables."},
		{"tables", `^/v1/tables`, "Create, move and drop tables."},
		{"access", `^/v1/access`, "Confine clients to single tables."},
		{"health", `^/(health|readyz|livez|metrics)`, "Probes and metrics of one node."},
		{"certificates", `/certs/`, "Reload, revoke and rotate certificates."},
		{"nodes", `^/v1/node`, "Drain, restart and replace nodes."},
		{"rolls", `^/v1/rolls`, "The lock and the journal of rolling restarts."},
		{"internal", `^/internal/`, "Between nodes; not for clients."},
		{"cluster", ``, "Status, events and settings of the cluster."},
	}
}

func tags() (all []object) {
	for _, r := range tagRules() {
		all = append(all, object{"name": r.name, "description": r.about})
	}
	return all
}

func tagOf(line string) string {
	_, path, _ := strings.Cut(line, " ")
	for _, r := range tagRules() {
		if regexp.MustCompile(r.paths).MatchString(path) {
			return r.name
		}
	}
	return ""
}

// changeSchema describes api.Change, whose JSON has a parser of its own.
func changeSchema() object {
	return object{
		"type": "object", "required": []string{"key"}, "unevaluatedProperties": false,
		"description": "A put or delete of a batch. It has exactly one of value, value_base64 and delete.",
		"properties": object{
			"key":          object{"type": "string", "maxLength": api.MaxHistoryKey, "description": "The key, as text. It is empty only beside key_base64."},
			"key_base64":   object{"type": "string", "contentEncoding": "base64", "description": "The key, as any bytes; one that is not UTF-8 needs a history table."},
			"value":        object{"type": "string", "description": "The value, as text."},
			"value_base64": object{"type": "string", "contentEncoding": "base64", "description": "The value, as any bytes."},
			"delete":       object{"type": "boolean", "const": true},
			"version":      object{"type": "string", "description": "The version of a scanned row. One of this table counts as if_version, and one of another table is ignored. A delete takes none."},
			"if_version":   object{"type": "string", "description": "The whole batch fails unless the row has this version before it."},
		},
	}
}

func TestOperationIDsAreDistinctNames(t *testing.T) {
	seen := map[string]string{}
	for line := range operations() {
		id := operationID(line)
		if other, twice := seen[id]; twice || !regexp.MustCompile(`^[a-z]+([A-Z][a-z]+)+$`).MatchString(id) {
			t.Errorf("%s is called %q, as is %q", line, id, other)
		}
		seen[id] = line
	}
}
