package server

import (
	"net/http"
	"slices"
	"strings"

	"tidal/node/api"
)

// Path patterns that are also used outside the route table.
const (
	tablePath   = "/v1/tables/{table}"
	rowPath     = "/v1/tables/{table}/rows/{key}"
	rowsPath    = "/v1/tables/{table}/rows"
	importPath  = "/v1/tables/{table}/import"
	checkPath   = "/v1/tables/{table}/check"
	changesPath = "/v1/tables/{table}/changes"
	txnPath     = "/v1/tables/{table}/txn"
	leasesPath  = "/v1/tables/{table}/leases"
	compactPath = "/v1/tables/{table}/compact"
	loadPath    = "/v1/tables/{table}/load"
)

// handler writes the response to a request, or returns the error to respond with.
type handler func(*exchange) error

// endpoint is one method of one path.
type endpoint struct {
	method string
	path   string // pattern, with at most one variable segment, and after it perhaps a {lease} or a final {key}
	needs  need
	handle handler
}

// apiEndpoints is the route table. It is searched in order, so rows come first.
func apiEndpoints() []endpoint {
	return slices.Concat(rowEndpoints(), tableEndpoints(), clusterEndpoints())
}

// rowEndpoints are the routes of applications, which a proxy serves too.
func rowEndpoints() []endpoint {
	return []endpoint{
		{"GET", rowPath, needReader, with((*exchange).readRow, api.OpGet)},
		{"HEAD", rowPath, needReader, with((*exchange).readRow, api.OpHead)},
		{"PUT", rowPath, needWriter, (*exchange).putRow},
		{"DELETE", rowPath, needWriter, (*exchange).deleteRow},
		{"GET", rowsPath, needReader, (*exchange).listRows},
		{"POST", rowsPath, needWriter, (*exchange).postRows},
		{"DELETE", rowsPath, needWriter, (*exchange).deleteRows},
		{"GET", "/v1/stream", needReader, (*exchange).stream},

		{"POST", txnPath, needReader, (*exchange).postTxn}, // one that writes needs more
		{"POST", compactPath, needWriter, (*exchange).compact},
		{"GET", changesPath, needReader, (*exchange).watchChanges},
		{"GET", "/v1/tables/{table}/log", needReader, (*exchange).readLog},
		{"GET", "/v1/tables/{table}/moment", needReader, (*exchange).readMoment},
		{"GET", leasesPath, needReader, (*exchange).listLeases},
		{"POST", leasesPath, needWriter, (*exchange).grantLease},
		{"GET", leasesPath + "/{lease}", needReader, with((*exchange).leaseRequest, api.OpLeases)},
		{"DELETE", leasesPath + "/{lease}", needWriter, with((*exchange).leaseRequest, api.OpRevoke)},
		{"POST", leasesPath + "/{lease}/renew", needWriter, with((*exchange).leaseRequest, api.OpRenew)},
		{"GET", "/v1/tables/{table}/locks", needReader, (*exchange).listLocks},

		{"GET", "/v1/tables", needReader, (*exchange).listTables},
		{"GET", tablePath, needReader, (*exchange).getTable},
		{"POST", importPath, needWriter, (*exchange).importRows},
	}
}

// tableEndpoints are the other routes of tables, and those of access to them.
func tableEndpoints() []endpoint {
	return []endpoint{
		{"POST", "/v1/proxy/{table}", needReader, (*exchange).proxied}, // a write needs more
		{"PUT", tablePath, needAdmin, (*exchange).putTable},
		{"DELETE", tablePath, needAdmin, (*exchange).dropTable},
		{"POST", "/v1/tables/{table}/replicas", needAdmin, (*exchange).moveReplica},
		{"PUT", "/v1/tables/{table}/replicas", needAdmin, (*exchange).setReplicas},
		{"PUT", "/v1/tables/{table}/history", needAdmin, (*exchange).setHistory},
		{"PUT", "/v1/tables/{table}/read-only", needAdmin, (*exchange).setReadOnly},
		{"PUT", "/v1/tables/{table}/limits", needAdmin, (*exchange).setLimits},
		{"PUT", "/v1/tables/{table}/zones", needAdmin, (*exchange).setZones},
		{"PUT", "/v1/tables/{table}/restore", needAdmin, (*exchange).setRestoreMark},
		{"PUT", "/v1/tables/{table}/owner", needAdmin, (*exchange).handTable},
		{"GET", "/v1/tables/{table}/export", needReader, (*exchange).exportTable},
		{"POST", loadPath + "/begin", needAdmin, (*exchange).beginLoad},
		{"POST", loadPath + "/rows", needAdmin, (*exchange).loadRows},
		{"POST", loadPath + "/end", needAdmin, (*exchange).endLoad},
		{"POST", checkPath, needAdmin, (*exchange).checkTable},
		{"GET", "/v1/tables/{table}/usage", needReader, (*exchange).keyUsage},

		{"GET", "/v1/access", needReader, (*exchange).listAccess},
		{"PUT", "/v1/access/{client}", needAdmin, (*exchange).putAccess},
		{"DELETE", "/v1/access/{client}", needAdmin, (*exchange).resetAccess},
		{"POST", "/v1/access/{client}/grant", needAdmin, (*exchange).grant},
		{"POST", "/v1/access/{client}/revoke", needAdmin, (*exchange).revokeGrants},
	}
}

// clusterEndpoints are the routes of the cluster, its nodes, rolls and certificates.
func clusterEndpoints() []endpoint {
	return []endpoint{
		{"GET", "/cluster/status", needReader, (*exchange).clusterStatus},
		{"GET", "/cluster/status/local", needReader, (*exchange).localStatus},
		{"GET", "/cluster/events", needReader, (*exchange).events},
		{"POST", "/v1/cluster/init", needAdmin, (*exchange).initCluster},
		{"GET", "/v1/cluster/level", needReader, (*exchange).getLevel},
		{"PUT", "/v1/cluster/level", needAdmin, (*exchange).raiseLevel},
		{"GET", "/v1/cluster/revisions", needReader, (*exchange).listReached},
		{"POST", "/v1/cluster/revisions", needAdmin, (*exchange).reach},
		{"GET", "/v1/cluster/defaults", needReader, (*exchange).getDefaults},
		{"PUT", "/v1/cluster/defaults", needAdmin, (*exchange).setDefaults},
		{"GET", "/v1/cluster/balance", needReader, (*exchange).getBalance},
		{"PUT", "/v1/cluster/balance", needAdmin, (*exchange).setBalance},
		{"POST", "/v1/cluster/removals", needAdmin, (*exchange).removeNodes},

		{"GET", "/v1/node/requests", needReader, (*exchange).requests},
		{"GET", "/v1/node/traffic", needReader, (*exchange).traffic},
		{"GET", "/v1/node/log", needAdmin, text(Diagnosis.RecentLog)},
		{"GET", "/v1/node/config", needAdmin, text(Diagnosis.Configuration)},
		{"GET", "/v1/node/profile", needAdmin, (*exchange).profile},
		{"GET", "/v1/node/binary", needAdmin, (*exchange).listPrograms},
		{"POST", "/v1/node/binary", needAdmin, (*exchange).checkProgram},
		{"PUT", "/v1/node/binary", needAdmin, (*exchange).putProgram},
		{"POST", "/v1/node/drain", needAdmin, with((*exchange).order, api.NodeDrain)},
		{"POST", "/v1/node/undrain", needAdmin, with((*exchange).order, api.NodeUndrain)},
		{"POST", "/v1/node/restart", needAdmin, with((*exchange).order, api.NodeRestart)},
		{"PUT", "/v1/node/certs", needAdmin, (*exchange).deliver},
		{"POST", "/v1/node/certs/reload", needAdmin, with((*exchange).order, api.NodeCerts)},

		{"GET", "/v1/nodes", needReader, (*exchange).listNodes},
		{"POST", "/v1/nodes/{node}/drain", needAdmin, with((*exchange).order, api.NodeDrain)},
		{"POST", "/v1/nodes/{node}/undrain", needAdmin, with((*exchange).order, api.NodeUndrain)},
		{"POST", "/v1/nodes/{node}/restart", needAdmin, with((*exchange).order, api.NodeRestart)},
		{"POST", "/v1/nodes/{node}/certs/reload", needAdmin, with((*exchange).order, api.NodeCerts)},
		{"POST", "/v1/nodes/{node}/replace", needAdmin, (*exchange).replaceNode},

		{"GET", "/v1/rolls", needReader, (*exchange).listRolls},
		{"POST", "/v1/rolls", needAdmin, with((*exchange).changeRoll, api.RollStart)},
		{"GET", "/v1/rolls/{roll}", needReader, (*exchange).getRoll},
		{"POST", "/v1/rolls/{roll}/take", needAdmin, with((*exchange).changeRoll, api.RollTake)},
		{"POST", "/v1/rolls/{roll}/note", needAdmin, with((*exchange).changeRoll, api.RollNote)},
		{"POST", "/v1/rolls/{roll}/end", needAdmin, with((*exchange).changeRoll, api.RollEnd)},
		{"POST", "/v1/rolls/{roll}/ask", needAdmin, with((*exchange).changeRoll, api.RollAsk)},
		{"POST", "/v1/rolls/{roll}/unlock", needAdmin, with((*exchange).changeRoll, api.RollUnlock)},
		{"POST", "/v1/rolls/{roll}/renew", needAdmin, with((*exchange).changeRoll, api.RollRenew)},

		{"GET", "/v1/certs/revoked", needReader, (*exchange).listRevoked},
		{"POST", "/v1/certs/revoked", needAdmin, (*exchange).revoke},
		{"GET", "/v1/certs/rotation", needReader, (*exchange).getRotation},
		{"PUT", "/v1/certs/rotation", needAdmin, (*exchange).putRotation},

		{"GET", "/v1/certs/trust", needNothing, rateLimited((*exchange).getTrust)},
		{"GET", "/v1/certs/keys/{fingerprint}", needNothing, rateLimited((*exchange).getCertificate)},
		{"POST", "/v1/certs/enrol", needNothing, rateLimited((*exchange).redeemToken)},
		{"PUT", "/v1/certs/trust", needAdmin, (*exchange).putTrust},
		{"POST", "/v1/certs/tokens", needAdmin, (*exchange).createToken},
		{"GET", "/v1/certs/registry", needReader, (*exchange).getRegistry},
		{"POST", "/v1/certs/registry", needAdmin, (*exchange).restoreKey},
		{"POST", "/v1/certs/past", needAdmin, (*exchange).restorePast},
		{"POST", "/v1/certs/names", needAdmin, (*exchange).changeNames},
		{"DELETE", "/v1/certs/registry/{entry}", needAdmin, (*exchange).forgetKey},
		{"DELETE", "/v1/certs/issuers/{node}", needAdmin, (*exchange).retireIssuer},
		{"POST", "/v1/node/issuer", needAdmin, (*exchange).issuerKey},
	}
}

// healthEndpoints are also served while the node is opening its storage.
func healthEndpoints(probe func(Check) api.Health) []endpoint {
	return []endpoint{
		{"GET", "/health", needNothing, health(probe, CheckReady)},
		{"GET", "/readyz", needNothing, health(probe, CheckReady)},
		{"GET", "/health/startup", needNothing, health(probe, CheckStartup)},
		{"GET", "/health/live", needNothing, health(probe, CheckLive)},
		{"GET", "/livez", needNothing, health(probe, CheckLive)},
	}
}

func allEndpoints(o Options) []endpoint {
	all := append(apiEndpoints(), healthEndpoints(func(c Check) api.Health { return o.State.Health(c) })...)
	if o.Metrics != nil {
		all = append(all, endpoint{"GET", "/metrics", needCertificate, delegate(o.Metrics)})
	}
	if o.Peer != nil {
		all = append(all, endpoint{"GET", "/internal/peer", needNothing, delegate(o.Peer)})
	}
	return all
}

// with binds the argument of a method that serves several endpoints.
func with[T any](method func(*exchange, T) error, arg T) handler {
	return func(x *exchange) error { return method(x, arg) }
}

// route is a parsed path pattern with its endpoints.
type route struct {
	path      string
	endpoints []endpoint
	// awaited means that a stopping node waits for the route's requests before it closes the database.
	// This covers rows and tables, except for checks and watches, which run for minutes and are ended instead.
	awaited bool
	counted bool // its requests are row requests in the report of a roll

	prefix, variable, suffix string // the pattern is prefix{variable}suffix
	hasKey                   bool   // a row key follows the suffix
	hasLease                 bool   // a lease's id follows the suffix, and then end
	end                      string
}

// routes matches paths as the client sent them. http.ServeMux would redirect a row key that contains
// "//" or "..".
type routes []*route

func newRoutes(endpoints []endpoint) routes {
	var all routes
	for _, e := range endpoints {
		i := slices.IndexFunc(all, func(rt *route) bool { return rt.path == e.path })
		if i < 0 {
			i = len(all)
			all = append(all, newRoute(e.path))
		}
		e.handle = withoutIgnoredConditions(e.handle)
		all[i].endpoints = append(all[i].endpoints, e)
	}
	return all
}

func newRoute(path string) *route {
	rt := &route{path: path, awaited: strings.HasPrefix(path, "/v1/tables") && path != checkPath && path != changesPath}
	rt.counted = slices.Contains([]string{rowPath, rowsPath, importPath, txnPath}, path) || strings.HasPrefix(path, leasesPath)
	path, rt.end, rt.hasLease = strings.Cut(path, "{lease}")
	path, rt.hasKey = strings.CutSuffix(path, "{key}")
	rt.prefix, path, _ = strings.Cut(path, "{")
	rt.variable, rt.suffix, _ = strings.Cut(path, "}")
	return rt
}

// match returns the request's route, or nil, and the path's variable segment and row key or lease, both escaped.
func (rs routes) match(r *http.Request) (found *route, param, key string) {
	path := r.URL.RawPath
	if path == "" {
		path = r.URL.EscapedPath()
	}
	for _, rt := range rs {
		var ok bool
		param, key, ok = rt.match(path)
		if ok {
			return rt, param, key
		}
	}
	return nil, "", ""
}

func (rt *route) match(path string) (param, key string, ok bool) {
	rest, ok := strings.CutPrefix(path, rt.prefix)
	if !ok || rt.variable == "" {
		return "", "", ok && rest == ""
	}
	param, _, _ = strings.Cut(rest, "/")
	if param == "" && rt.variable == "node" {
		return "", "", false // handlers take an empty id for the local node
	}
	key, ok = strings.CutPrefix(rest[len(param):], rt.suffix)
	if ok && rt.hasLease {
		key, ok = strings.CutSuffix(key, rt.end)
		return param, key, ok && key != "" && !strings.Contains(key, "/")
	}
	return param, key, ok && (rt.hasKey || key == "")
}

// tracks reports whether the requests of an endpoint count as a client's traffic to a table.
func (rt *route) tracks(e *endpoint) bool {
	return rt.variable == "table" && rt.path != tablePath && (e.needs != needAdmin || strings.HasPrefix(rt.path, loadPath))
}

// isRow reports whether rt, which may be nil, is the route of a single row.
func (rt *route) isRow() bool { return rt != nil && rt.hasKey }

// endpoint returns the endpoint for a method, or nil. HEAD falls back to GET.
func (rt *route) endpoint(method string) *endpoint {
	for i := range rt.endpoints {
		if rt.endpoints[i].method == method {
			return &rt.endpoints[i]
		}
	}
	if method == http.MethodHead {
		return rt.endpoint(http.MethodGet)
	}
	return nil
}

// allow returns the value of the Allow header.
func (rt *route) allow() string {
	var methods []string
	for _, e := range rt.endpoints {
		methods = append(methods, e.method)
		if e.method == http.MethodGet {
			methods = append(methods, http.MethodHead)
		}
	}
	return strings.Join(slices.Compact(methods), ", ")
}
