package server_test

import (
	"maps"
	"net/http"
	"slices"

	"tidal/node/api"
)

// operation is the part of docs/openapi.json that is specific to a method and path.
type operation struct {
	does    string
	takes   []string // parameters by name, see parameters
	body    any      // of the request: a value of its type; nil: none
	empty   bool     // the body may be missing
	answers map[int]success
	codes   []api.Code
}

// success is a status that is no error.
type success struct {
	does string
	body any      // a value of its type, or the media type of something else; nil: none
	has  []string // headers, see headerTexts
}

// raw is a body of bytes, by its media type.
type raw string

// batchBody is the body of a batch, in both of its forms.
type batchBody struct{}

// watchBody is the body of a watch, in both of its forms.
type watchBody struct{}

// ok is the answer of most routes.
func ok(does string, body any, has ...string) map[int]success {
	return map[int]success{http.StatusOK: {does, body, has}}
}

// done is an answer without a body.
func done(does string, has ...string) map[int]success {
	return map[int]success{http.StatusNoContent: {does, nil, has}}
}

// routing returns the error codes of requests that wait for a table's owner.
func routing(more ...api.Code) []api.Code {
	return append(more, api.CodeTableNotFound, api.CodeTooMany, api.CodeStaleOwner, api.CodeNoOwner, api.CodeOwnerUnreachable,
		api.CodeOutcomeUnknown, api.CodeNotReady)
}

// writing returns the error codes of writes.
func writing(more ...api.Code) []api.Code {
	return routing(append(more, api.CodeBehind, api.CodeIDReused, api.CodeDiskFull, api.CodeTableFull, api.CodeTooLarge)...)
}

// metadata returns the error codes of requests that need the metadata leader.
func metadata(more ...api.Code) []api.Code {
	return append(more, api.CodeNotReady, api.CodeOutcomeUnknown, api.CodeWrongDisk, api.CodeTooMany)
}

// operations describes each endpoint.
func operations() map[string]operation {
	ops := map[string]operation{}
	maps.Copy(ops, rowOperations())
	maps.Copy(ops, historyOperations())
	maps.Copy(ops, tableOperations())
	maps.Copy(ops, stateOperations())
	maps.Copy(ops, nodeOperations())
	maps.Copy(ops, rollOperations())
	maps.Copy(ops, sharingOperations())
	return ops
}

func rowOperations() map[string]operation {
	const one, many = "/v1/tables/{table}/rows/{key}", "/v1/tables/{table}/rows"
	read := []string{"table", "key", "consistency", api.HeaderTimeout, "If-None-Match"}
	write := []string{"table", "key", api.HeaderTimeout, "If-Match", "If-None-Match (write)", api.HeaderIdempotency, api.HeaderPosition}
	shown := []string{"ETag", api.HeaderOwner, api.HeaderLag, api.HeaderPosition}
	same := success{"the row still has that version", nil, shown}
	return map[string]operation{
		"GET " + one: {does: "Reads a row.", takes: read, codes: routing(api.CodeRowNotFound), answers: map[int]success{
			200: {"the value, byte for byte", raw("application/octet-stream"), shown}, 304: same,
		}},
		"HEAD " + one: {does: "Reads a row without its value.", takes: read, codes: routing(api.CodeRowNotFound), answers: map[int]success{
			200: {"there is such a row", nil, shown}, 304: same,
		}},
		"PUT " + one: {
			does: "Writes a row: the body is its value.", takes: append(slices.Clone(write), api.HeaderTTL, api.HeaderLease), body: raw("application/octet-stream"), empty: true,
			answers: done("the row is on the disks of a quorum", "ETag", api.HeaderOwner, api.HeaderPosition),
			codes:   writing(api.CodePreconditionFailed, api.CodeNoHistory, api.CodeLeaseNotFound),
		},
		"DELETE " + one: {
			does: "Deletes a row; a missing row is not an error.", takes: write,
			answers: done("there is no such row", "ETag", api.HeaderOwner, api.HeaderPosition), codes: writing(api.CodePreconditionFailed),
		},
		"GET " + many: {
			does: "Reads rows in the order of their keys, a page at a time.", codes: routing(api.CodeNoHistory, api.CodeCompacted, api.CodeFutureRevision),
			takes:   []string{"table", "prefix", "from", "to", "after", "limit (rows)", "keys_only", "count", "at", "consistency", api.HeaderTimeout, "Accept"},
			answers: ok("a page, and where the next one is; with Accept: application/x-ndjson a row on each line", api.Page{}, "Link", api.HeaderOwner, api.HeaderLag, api.HeaderPosition),
		},
		"POST " + many: {
			does: "Writes rows, all or none: the body is a JSON array of changes, or has one on each line.", codes: writing(api.CodePreconditionFailed, api.CodeConflict),
			takes:   []string{"table", api.HeaderTimeout, api.HeaderIdempotency, api.HeaderPosition},
			body:    batchBody{},
			answers: ok("the batch is on the disks of a quorum", api.BatchAnswer{}, api.HeaderOwner, api.HeaderPosition),
		},
	}
}

func historyOperations() map[string]operation {
	const table, lease = "/v1/tables/{table}", "/v1/tables/{table}/leases/{lease}"
	write := []string{"table", api.HeaderTimeout, api.HeaderIdempotency, api.HeaderPosition}
	one := []string{"table", "lease", api.HeaderTimeout}
	return map[string]operation{
		"DELETE " + table + "/rows": {
			does: "Deletes the rows of a history table whose keys have a prefix, all or none.", takes: append(slices.Clone(write), "prefix (delete)"),
			answers: ok("the rows are deleted", api.Deletion{}, api.HeaderOwner, api.HeaderPosition), codes: writing(api.CodeNoHistory),
		},
		"POST " + table + "/txn": {
			does: "Runs a transaction on a history table. One with a put or a delete needs the role writer.", takes: write, body: api.Txn{},
			answers: ok("one branch has run", api.TxnResult{}, api.HeaderOwner, api.HeaderPosition), codes: writing(api.CodeNoHistory, api.CodeLeaseNotFound),
		},
		"POST " + table + "/compact": {
			does: "Discards a history table's past before a version, irreversibly.", takes: []string{"table", api.HeaderTimeout}, body: api.Compact{},
			answers: ok("the table is compacted, and its space returns within 2 minutes unless the table keeps that history", api.Compaction{}),
			codes:   routing(api.CodeNoHistory, api.CodeFutureRevision, api.CodeTooLarge),
		},
		"GET " + table + "/changes": {
			does:    "Streams the changes of a history table, one revision on each line.",
			takes:   []string{"table", "prefix", "key (watch)", "after (version)", "previous", "Last-Event-ID", "Accept (watch)", api.HeaderTimeout},
			answers: ok("a Revision on each line or in each event; after a failure, a last one with a Problem in the field error", watchBody{}),
			codes:   routing(api.CodeNoHistory, api.CodeCompacted, api.CodeFutureRevision),
		},
		"GET " + table + "/log": {
			does:    "Lists the past changes of a history table, with their times and clients.",
			takes:   []string{"table", "prefix", "key (watch)", "after (log)", "keys_only (log)", api.HeaderTimeout},
			answers: ok("a page, and where the next one begins", api.LogPage{}),
			codes:   routing(api.CodeNoHistory, api.CodeCompacted, api.CodeFutureRevision, api.CodeConflict),
		},
		"GET " + table + "/moment": {
			does: "Finds the version that a history table had at a time.", takes: []string{"table", "time", "age", api.HeaderTimeout},
			answers: ok("the version", api.Moment{}), codes: routing(api.CodeNoHistory, api.CodeCompacted, api.CodeFutureRevision, api.CodeConflict),
		},
		"GET " + table + "/leases": {
			does: "Lists the leases of a history table.", takes: []string{"table", "limit (leases)", api.HeaderTimeout},
			answers: ok("the leases", api.LeaseList{}), codes: routing(api.CodeNoHistory),
		},
		"POST " + table + "/leases": {
			does: "Grants a lease.", takes: write, body: api.LeaseSettings{}, codes: writing(api.CodeNoHistory, api.CodeLeaseExists),
			answers: map[int]success{201: {"the lease", api.TableLease{}, []string{"Location", api.HeaderOwner, api.HeaderPosition}}},
		},
		"GET " + lease: {
			does: "Describes a lease, with the keys of its rows.", takes: one,
			answers: ok("the lease", api.TableLease{}), codes: routing(api.CodeNoHistory, api.CodeLeaseNotFound),
		},
		"POST " + lease + "/renew": {
			does: "Restarts a lease's TTL.", takes: one, answers: ok("the lease", api.TableLease{}), codes: writing(api.CodeNoHistory, api.CodeLeaseNotFound),
		},
		"DELETE " + lease: {
			does: "Revokes a lease and deletes its rows; a missing lease is not an error.", takes: one,
			answers: done("there is no such lease"), codes: writing(api.CodeNoHistory),
		},
		"GET " + table + "/locks": {
			does: "Lists the held locks and elections of a history table.", takes: []string{"table", api.HeaderTimeout},
			answers: ok("the locks", api.LockList{}), codes: routing(api.CodeNoHistory, api.CodeTooLarge),
		},
	}
}

func tableOperations() map[string]operation {
	const one = "/v1/tables/{table}"
	return map[string]operation{
		"GET /v1/tables": {does: "Lists the tables.", answers: ok("the tables", api.TableList{})},
		"GET " + one: {
			does: "Describes a table.", takes: []string{"table", api.HeaderTimeout},
			answers: ok("the table", api.Table{}), codes: []api.Code{api.CodeTableNotFound, api.CodeNotReady},
		},
		"PUT " + one: {
			does: "Creates a table.", takes: []string{"table", api.HeaderTimeout}, body: api.TableSettings{}, empty: true,
			answers: map[int]success{200: {"the table already exists with these settings", api.Table{}, nil}, 201: {"the table was created", api.Table{}, []string{"Location"}}},
			codes:   metadata(api.CodeTableExists, api.CodeNotEnoughNodes, api.CodeConflict, api.CodeTooLarge),
		},
		"DELETE " + one: {
			does: "Drops a table with all of its rows.", takes: []string{"table", api.HeaderTimeout},
			answers: done("the table is gone"), codes: metadata(api.CodeTableNotFound, api.CodeConflict),
		},
		"POST " + one + "/replicas": {
			does: "Moves a replica from one node to another.", takes: []string{"table", api.HeaderTimeout}, body: api.Move{},
			answers: map[int]success{202: {"the move is committed", api.Table{}, nil}},
			codes:   metadata(api.CodeTableNotFound, api.CodeNodeNotFound, api.CodeConflict, api.CodeNotEnoughNodes, api.CodeTooLarge),
		},
		"POST " + one + "/load/begin": {
			does: "Closes an empty table to clients, for a restore with revisions.", takes: []string{"table", api.HeaderTimeout},
			answers: done("the table is closed"), codes: loading(),
		},
		"POST " + one + "/load/rows": {
			does: "Writes leases, and rows with their revisions, into a closed table.", takes: []string{"table", api.HeaderTimeout}, body: raw("application/x-ndjson"),
			answers: done("the lines are written"), codes: append(loading(), api.CodeLeaseNotFound),
		},
		"POST " + one + "/load/end": {
			does: "Opens a closed table at a revision, and compacts it there.", takes: []string{"table", api.HeaderTimeout}, body: api.LoadEnd{},
			answers: done("the table is open"), codes: loading(),
		},
		"PUT " + one + "/history": {
			does: "Turns a table's history on irreversibly, or changes its retention.", takes: []string{"table", api.HeaderTimeout}, body: api.HistoryChange{},
			answers: ok("the table has the setting", api.Table{}), codes: metadata(api.CodeTableNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"PUT " + one + "/restore": {
			does: "Closes a table to clients for a restore, or opens it.", takes: []string{"table", api.HeaderTimeout}, body: api.RestoreMark{},
			answers: ok("the table has the mark", api.Table{}), codes: metadata(api.CodeTableNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"PUT " + one + "/read-only": {
			does: "Makes a table refuse writes, or take them again.", takes: []string{"table", api.HeaderTimeout}, body: api.ReadOnlyChange{},
			answers: ok("the table has the setting", api.Table{}), codes: metadata(api.CodeTableNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"PUT " + one + "/limits": {
			does: "Changes the limits of a table's transactions.", takes: []string{"table", api.HeaderTimeout}, body: api.LimitsChange{},
			answers: ok("the table has the limits", api.Table{}), codes: metadata(api.CodeTableNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"POST /v1/proxy/{table}": {
			does: "Serves a request that `tidal proxy` has encoded.", takes: []string{"table", "import", api.HeaderTimeout, api.HeaderIdempotency, api.HeaderPosition},
			body: raw("application/octet-stream"), answers: ok("the encoded answer", raw("application/octet-stream"), api.HeaderPosition), codes: writing(),
		},
		"PUT " + one + "/owner": {
			does: "Hands the table over to another node.", takes: []string{"table", api.HeaderTimeout}, body: api.HandOver{}, answers: ok("the new node owns the table", api.Table{}),
			codes: routing(api.CodeNodeNotFound, api.CodeConflict, api.CodePreconditionFailed, api.CodeTooLarge),
		},
		"GET " + one + "/export": {
			does: "Streams a table as one replica has it at one moment.", takes: []string{"table", "rate", "consistency (export)", "revisions", api.HeaderTimeout},
			answers: ok("a line about the table, a line for each lease and each row, and a line with their number", raw("application/x-ndjson")),
			codes:   []api.Code{api.CodeTableNotFound, api.CodeTooMany, api.CodeStaleOwner, api.CodeNoOwner, api.CodeNotReady, api.CodeWrongDisk},
		},
		"POST " + one + "/import": {
			does:  "Writes a batch, unless the table has a row from its lowest to its highest key.",
			takes: []string{"table", api.HeaderTimeout, api.HeaderIdempotency, api.HeaderPosition}, body: batchBody{},
			answers: ok("the batch is on the disks of a quorum", api.BatchAnswer{}, api.HeaderOwner, api.HeaderPosition),
			codes:   writing(api.CodePreconditionFailed),
		},
		"POST " + one + "/check": {
			does: "Compares the replicas of a table.", takes: []string{"table", api.HeaderTimeout}, answers: ok("the result for each replica", api.TableCheck{}),
			codes: routing(api.CodeConflict),
		},
	}
}

func stateOperations() map[string]operation {
	health := func(does string) operation {
		return operation{
			does: does, takes: []string{"serializable", "exclude", "verbose"},
			answers: map[int]success{200: {"yes", api.Health{}, nil}, 503: {"the probe fails, with reasons", api.Health{}, nil}},
		}
	}
	return map[string]operation{
		"GET /health":         health("Reports whether the node is ready for traffic."),
		"GET /readyz":         health("The same as /health."),
		"GET /health/startup": health("Reports whether the node has started."),
		"GET /health/live":    health("Reports whether the node's loops are running."),
		"GET /livez":          health("The same as /health/live."),
		"GET /cluster/status": {
			does:  "Shows the cluster as this node sees it; with a query a window of its tables.",
			takes: []string{"sort", "filter", "offset", "limit (tables)", "follow (table)", "consistency (status)", api.HeaderTimeout}, answers: ok("the cluster", api.Status{}),
			codes: []api.Code{api.CodeNotReady, api.CodeNoOwner, api.CodeWrongDisk},
		},
		"POST /v1/cluster/init": {
			does: "Forms a cluster without some of the listed members.", takes: []string{api.HeaderTimeout}, body: api.Founding{},
			answers: ok("the cluster is proposed or formed", api.Founded{}), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"GET /v1/cluster/balance": {
			does: "Reports the load of the nodes, and the moves of replicas that are under way or planned.", takes: []string{api.HeaderTimeout},
			answers: ok("the balance", api.Balance{}), codes: metadata(),
		},
		"PUT /v1/cluster/balance": {
			does: "Changes the settings of the balancer.", takes: []string{api.HeaderTimeout}, body: api.BalanceSettings{}, empty: true,
			answers: done("the settings are changed"), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"POST /v1/cluster/removals": {
			does: "Starts or cancels the removal of nodes.", takes: []string{api.HeaderTimeout}, body: api.Removal{},
			answers: done("the removal has started or is cancelled"), codes: metadata(api.CodeNodeNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"PUT /v1/tables/{table}/replicas": {
			does: "Changes the number of a table's replicas.", takes: []string{"table", api.HeaderTimeout}, body: api.ReplicaCount{},
			answers: done("the change has started"), codes: metadata(api.CodeTableNotFound, api.CodeNotEnoughNodes, api.CodeConflict, api.CodeTooLarge),
		},
		"GET /v1/access": {
			does: "Lists the clients that grants confine.", takes: []string{"consistency (export)", api.HeaderTimeout},
			answers: ok("the clients", api.AccessList{}), codes: metadata(),
		},
		"PUT /v1/access/{client}": {
			does: "Confines a client that has no grants yet.", takes: []string{"client", api.HeaderTimeout}, body: api.Access{},
			answers: ok("the client has these grants", api.AccessResult{}), codes: metadata(api.CodeConflict, api.CodePreconditionFailed, api.CodeTooLarge),
		},
		"DELETE /v1/access/{client}": {
			does: "Forgets a client's grants, so that the default holds for it.", takes: []string{"client", api.HeaderTimeout},
			answers: ok("the client is not confined", api.AccessResult{}), codes: metadata(api.CodeConflict),
		},
		"POST /v1/access/{client}/grant": {
			does: "Gives a client a role on tables, and confines it to the tables of its grants.", takes: []string{"client", api.HeaderTimeout}, body: api.AccessGrant{},
			answers: ok("the grant is stored", api.AccessResult{}), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"POST /v1/access/{client}/revoke": {
			does: "Takes grants from a client.", takes: []string{"client", api.HeaderTimeout}, body: api.AccessRevocation{},
			answers: ok("the revocation is stored", api.AccessResult{}), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"GET /v1/cluster/level": {
			does: "Shows the cluster's feature level and the levels that its members support.", takes: []string{api.HeaderTimeout},
			answers: ok("the levels", api.ClusterLevel{}), codes: metadata(),
		},
		"PUT /v1/cluster/level": {
			does: "Raises the feature level irreversibly.", takes: []string{api.HeaderTimeout}, body: api.LevelChange{}, empty: true,
			answers: ok("the level is raised", api.ClusterLevel{}), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"GET /cluster/status/local": {does: "Shows this node alone.", takes: []string{"tables", "links"}, answers: ok("the node", api.LocalStatus{})},
		"GET /cluster/events": {
			does: "Streams events, one per line.", takes: []string{"after (event)", "follow"},
			answers: ok("events, each an Event in JSON", raw("application/x-ndjson")), codes: []api.Code{api.CodeTooMany},
		},
		"GET /metrics": {does: "The metrics of the node.", answers: ok("Prometheus text", raw("text/plain"), "Vary")},
		"GET /v1/stream": {
			does:    "Turns the connection into a stream of frames with requests for rows.",
			answers: map[int]success{101: {"the connection is a stream from now on", nil, nil}}, codes: []api.Code{api.CodeNotReady},
		},
		"GET /internal/peer":                {does: "Upgrades to the peer protocol; not for clients.", answers: map[int]success{101: {"the connection is upgraded", nil, nil}, 426: {"the request lacks the upgrade", raw("text/plain"), []string{"Upgrade", "X-Content-Type-Options"}}}},
		"GET /v1/certs/revoked":             {does: "Lists the certificates that the cluster refuses.", answers: ok("them", api.RevocationList{})},
		"POST /v1/certs/revoked":            {does: "Revokes a certificate or a key permanently.", takes: []string{api.HeaderTimeout}, body: api.Revocation{}, answers: done("the certificate is revoked"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"PUT /v1/node/certs":                {does: "Gives this node a new trust bundle or certificate.", body: api.Delivery{}, answers: ok("the certificates in use", api.Certificates{}), codes: []api.Code{api.CodeConflict, api.CodeTooLarge}},
		"GET /v1/certs/trust":               {does: "Shows the signed trust record.", answers: ok("the record", api.SignedTrust{}), codes: []api.Code{api.CodeConflict, api.CodeNotReady, api.CodeTooMany}},
		"PUT /v1/certs/trust":               {does: "Publishes a trust record, which makes certificates automatic.", takes: []string{api.HeaderTimeout}, body: api.SignedTrust{}, answers: done("the record is stored"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"GET /v1/certs/keys/{fingerprint}":  {does: "Returns a current certificate for an enrolled key.", takes: []string{"relay", "host"}, answers: ok("the certificate", api.Renewal{}), codes: []api.Code{api.CodeNotFound, api.CodeForbidden, api.CodeConflict, api.CodeNotReady, api.CodeTooMany}},
		"POST /v1/certs/enrol":              {does: "Binds a token to a key.", takes: []string{api.HeaderTimeout}, body: api.Redemption{}, answers: done("the key is enrolled"), codes: metadata(api.CodeForbidden, api.CodeConflict, api.CodeTooLarge)},
		"POST /v1/certs/tokens":             {does: "Creates a token.", takes: []string{api.HeaderTimeout}, body: api.TokenOrder{}, answers: map[int]success{http.StatusCreated: {"the token", api.Token{}, nil}}, codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"GET /v1/cluster/revisions":         {does: "Lists the revisions at which tables begin under the names of dropped ones.", answers: ok("them", api.ReachedList{})},
		"POST /v1/cluster/revisions":        {does: "Raises the revisions of names. An existing table that is behind loses its past.", takes: []string{api.HeaderTimeout}, body: api.ReachedList{}, answers: done("they are stored"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"GET /v1/certs/registry":            {does: "Lists the issuers, the enrolled keys and the open tokens.", answers: ok("them", api.Registry{})},
		"POST /v1/certs/registry":           {does: "Enrols a key without a token.", takes: []string{api.HeaderTimeout}, body: api.Enrolment{}, answers: done("the key is enrolled, or was skipped"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"POST /v1/certs/past":               {does: "Merges entries of an earlier registry.", takes: []string{api.HeaderTimeout}, body: api.PastRegistry{}, answers: done("the entries are merged"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"POST /v1/certs/names":              {does: "Changes the names in the nodes' automatic certificates.", takes: []string{api.HeaderTimeout}, body: api.NameChange{}, answers: done("the names are stored"), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
		"DELETE /v1/certs/registry/{entry}": {does: "Withdraws a token, or revokes an enrolled key.", takes: []string{api.HeaderTimeout}, answers: done("the entry is gone"), codes: metadata(api.CodeConflict)},
		"DELETE /v1/certs/issuers/{node}":   {does: "Retires the issuer of a node.", takes: []string{api.HeaderTimeout}, answers: done("the issuer is retired"), codes: metadata(api.CodeConflict)},
		"POST /v1/node/issuer":              {does: "Returns this node's public issuer key, and creates one if necessary.", takes: []string{api.HeaderTimeout}, answers: ok("the key", api.IssuerKey{}), codes: metadata(api.CodeConflict)},

		"GET /v1/certs/rotation": {does: "Shows the progress of a CA rotation.", answers: ok("the rotation", api.Rotation{})},
		"PUT /v1/certs/rotation": {does: "Takes a rotation to its next phase.", takes: []string{api.HeaderTimeout}, body: api.Rotation{}, answers: ok("the rotation is in that phase", api.Rotation{}), codes: metadata(api.CodeConflict, api.CodeTooLarge)},
	}
}

func nodeOperations() map[string]operation {
	ops := map[string]operation{
		"GET /v1/node/binary": {does: "Lists the binaries on this node's machine.", answers: ok("the binaries", api.Programs{}), codes: []api.Code{api.CodeConflict}},
		"POST /v1/node/binary": {
			does: "Checks whether a binary that is here could run this node.", body: api.ProgramCheck{}, answers: ok("the binary passed the check", api.Program{}),
			codes: []api.Code{api.CodeConflict, api.CodeCheckFailed, api.CodeNotFound, api.CodeTooLarge},
		},
		"PUT /v1/node/binary": {
			does: "Uploads and checks a binary.", takes: []string{"sha256"}, body: raw("application/octet-stream"), answers: ok("the binary is staged", api.Program{}),
			codes: []api.Code{api.CodeConflict, api.CodeCheckFailed, api.CodeTooLarge},
		},
		"GET /v1/nodes":         {does: "Lists the members.", answers: ok("the members", api.NodeList{}), codes: []api.Code{api.CodeNotReady}},
		"GET /v1/node/requests": {does: "Shows this node's counts of row requests.", answers: ok("the counts", api.RequestReport{})},
		"POST /v1/nodes/{node}/replace": {
			does: "Declares a node's disk lost, so that the node may rejoin with an empty disk.", takes: []string{"node", api.HeaderTimeout},
			answers: done("it may"), codes: metadata(api.CodeNodeNotFound, api.CodeConflict),
		},
	}
	for action, o := range map[string]operation{
		"drain":        {does: "hands over its tables, and owns none while the claim lasts.", codes: []api.Code{api.CodeClaimed}},
		"undrain":      {does: "takes tables again.", codes: []api.Code{api.CodeClaimed}},
		"restart":      {does: "restarts in place.", codes: []api.Code{api.CodeClaimed, api.CodeCheckFailed, api.CodeConflict}},
		"certs/reload": {does: "reloads its certificate files.", codes: []api.Code{api.CodeConflict}},
	} {
		o.body, o.empty = api.NodeOrder{}, true
		o.answers = ok("its report", api.NodeReport{})
		if action == "restart" {
			o.answers = map[int]success{202: {"its report; it restarts", api.NodeReport{}, nil}}
		}
		o.codes = append(o.codes, api.CodeStaleEpoch, api.CodeRollNotFound, api.CodeNotReady, api.CodeTooLarge)
		what := o.does
		o.does = "This node " + what
		ops["POST /v1/node/"+action] = o
		o.does = "Any node " + what
		o.takes = []string{"node"}
		o.codes = append(slices.Clone(o.codes), api.CodeNodeNotFound, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown)
		ops["POST /v1/nodes/{node}/"+action] = o
	}
	return ops
}

func rollOperations() map[string]operation {
	ops := map[string]operation{
		"GET /v1/rolls":        {does: "Lists the last rolls, the newest first.", takes: []string{api.HeaderTimeout}, answers: ok("the rolls", api.RollList{}), codes: metadata()},
		"GET /v1/rolls/{roll}": {does: "Shows a roll.", takes: []string{"roll", api.HeaderTimeout}, answers: ok("the roll", api.Roll{}), codes: metadata(api.CodeRollNotFound)},
		"POST /v1/rolls": {
			does: "Starts a roll, with the lock.", takes: []string{api.HeaderTimeout}, body: api.RollChange{}, empty: true,
			answers: map[int]success{201: {"it runs", api.Roll{}, nil}}, codes: metadata(api.CodeRollLocked, api.CodeTooLarge),
		},
	}
	for action, does := range map[string]string{
		"take": "Takes over a roll, under its next epoch.", "renew": "Renews the holder's lock on a roll.", "note": "Records the state of a node.",
		"end": "Pauses, finishes or aborts a roll.", "ask": "Asks the roll's holder to pause or to abort.", "unlock": "Takes the lock away from a roll's holder.",
	} {
		ops["POST /v1/rolls/{roll}/"+action] = operation{
			does: does, takes: []string{"roll", api.HeaderTimeout}, body: api.RollChange{}, empty: true, answers: ok("the roll", api.Roll{}),
			codes: metadata(api.CodeRollNotFound, api.CodeRollLocked, api.CodeStaleEpoch, api.CodeConflict, api.CodeTooLarge),
		}
	}
	return ops
}

func sharingOperations() map[string]operation {
	return map[string]operation{
		"GET /v1/cluster/defaults": {does: "Shows the settings for tables and clients that have none of their own.", answers: ok("the defaults", api.Defaults{})},
		"PUT /v1/cluster/defaults": {
			does: "Changes some of the defaults.", takes: []string{api.HeaderTimeout}, body: api.DefaultsChange{},
			answers: ok("the defaults are stored", api.DefaultsResult{}), codes: metadata(api.CodeConflict, api.CodeTooLarge),
		},
		"PUT /v1/tables/{table}/zones": {
			does: "Chooses the zones whose nodes should own a table.", takes: []string{"table", api.HeaderTimeout}, body: api.ZonesChange{},
			answers: ok("the table has the list", api.Table{}), codes: metadata(api.CodeTableNotFound, api.CodeConflict, api.CodeTooLarge),
		},
		"GET /v1/tables/{table}/usage": {
			does: "Reads one replica, and reports what fills the table and which keys are hot.", takes: []string{"table", "depth", "separator", api.HeaderTimeout},
			answers: ok("the usage", api.KeyUsage{}), codes: metadata(api.CodeTableNotFound),
		},
		"GET /v1/node/traffic": {does: "Shows this node's requests by client and table, and its latest slow requests.", answers: ok("the traffic", api.Traffic{})},
		"GET /v1/node/log":     {does: "Returns the end of this node's log, without the keys of rows.", answers: ok("the lines", raw("text/plain"))},
		"GET /v1/node/config":  {does: "Returns this node's configuration.", answers: ok("each key with its value", raw("text/plain"))},
		"GET /v1/node/profile": {
			does: "Profiles this node.", takes: []string{"kind", "seconds", api.HeaderTimeout},
			answers: ok("the profile, for go tool pprof", raw("application/octet-stream")), codes: []api.Code{api.CodeConflict, api.CodeNotReady},
		},
	}
}

// loading returns the codes of a step of a load.
func loading() []api.Code {
	return routing(api.CodePreconditionFailed, api.CodeNoHistory, api.CodeTooLarge, api.CodeDiskFull)
}
