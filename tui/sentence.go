package tui

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/escape"
)

// sentence describes an event in words. For an administrative request it gives the purpose, such as
// "ann dropped table t", instead of the route and the body.
func sentence(e *api.Event) string {
	x, isKnown := purposeOf(e)
	if !isKnown {
		return escape.Controls(eventText(e))
	}

	who := cmp.Or(e.Client, "a client")
	text := who + " " + x.done + " " + x.object
	if e.Why != "" {
		text = who + " asked to " + x.verb + " " + x.object + ", and failed with " + e.Why
	}
	if e.Count > 1 {
		text += fmt.Sprintf(" (%d times)", e.Count)
	}
	return escape.Controls(text)
}

func eventText(e *api.Event) string {
	if e.Kind == eventProbe {
		return e.Why
	}
	return e.String()
}

// purposeOf returns what an administrative request asks for, with the names from its path.
func purposeOf(e *api.Event) (_ purpose, isKnown bool) {
	words := strings.FieldsFunc(e.Request, func(r rune) bool { return r == ' ' || r == '?' })
	if e.Kind != api.EventAdmin || len(words) < 2 {
		return purpose{}, false
	}

	route := strings.Replace(words[1], "/v1/node/", "/v1/nodes/"+e.Node+"/", 1)
	request := words[0] + strings.TrimPrefix(route, "/v1")
	if strings.HasPrefix(request, "POST/rolls/") && len(words) > 2 {
		request += "/" + words[2] // Append the roll's new status.
	}
	if mark := bodyOf(e); mark.Closed {
		request += "/closed"
	} else if mark.Index > 0 {
		request += "/complete"
	}

	segments := append(strings.Split(request, "/"), "", "", "", "")
	for _, x := range purposes() {
		length := strings.Count(x.prefix, "/") + 1
		if matches, _ := path.Match(x.prefix, path.Join(segments[:length]...)); matches {
			x.object = strings.NewReplacer("NAME", segments[2], "PART", segments[3]).Replace(x.object)
			return x, true
		}
	}
	return purpose{}, false
}

// requestBody has the fields of an administrative request's body that change how it is shown.
type requestBody struct {
	Roll   uint64 `json:"roll"`   // A roll gives this order to a node.
	Closed bool   `json:"closed"` // A restore begins.
	Index  uint64 `json:"index"`  // A restore is complete.
}

// bodyOf returns the body that an event quotes after the method and the path. It is empty if there is none.
func bodyOf(e *api.Event) (body requestBody) {
	if parts := strings.SplitN(e.Request, " ", 3); len(parts) == 3 {
		_ = json.Unmarshal([]byte(parts[2]), &body) // A remark or a shortened body only says less.
	}
	return body
}

// purpose holds the words for requests whose method and path begin with the pattern prefix.
type purpose struct {
	prefix     string
	verb, done string // the present and the past tense
	object     string // NAME and PART stand for the second and the third segment of the path
	isDetail   bool   // If the request succeeds, other events report its effect.
}

// purposes returns the known requests. The first match wins, so more specific patterns come first.
func purposes() []purpose {
	return []purpose{
		{"POST/tables/*/replicas", "order", "ordered", "a move of a replica of table NAME", false},
		{"POST/tables/*/compact", "compact", "compacted", "table NAME", false},
		{"POST/tables/*/check", "check", "checked", "table NAME", false},
		{"POST/tables/*/load", "load", "loaded", "rows into table NAME", false},
		{"PUT/tables/*/read-only", "change", "changed", "whether table NAME is read-only", false},
		{"PUT/tables/*/restore/closed", "begin", "began", "to restore table NAME", false},
		{"PUT/tables/*/restore/complete", "restore", "restored", "table NAME", false},
		{"PUT/tables/*/restore", "end", "ended", "the restore of table NAME", false},
		{"PUT/tables/*/*", "set", "set", "the PART of table NAME", false},
		{"PUT/tables", "create", "created", "table NAME", true},
		{"DELETE/tables", "drop", "dropped", "table NAME", true},
		{"*/nodes/*/certs", "load", "loaded", "certificates on node NAME", false},
		{"GET/nodes/*/binary", "list", "listed", "the binaries of node NAME", true},
		{"GET/nodes", "read", "read", "the PART of node NAME", false},
		{"POST/nodes/*/binary", "check", "checked", "a binary on node NAME", true},
		{"*/nodes/*/binary", "prepare", "prepared", "a binary on node NAME", true},
		{"*/nodes/*/issuer", "make", "made", "node NAME an issuer", false},
		{"POST/nodes/*/replace", "order", "ordered", "the replacement of node NAME", false},
		{"POST/nodes/*/undrain", "undrain", "undrained", "node NAME", false},
		{"POST/nodes", "order", "ordered", "a PART of node NAME", false},
		{"POST/rolls/*/ask", "interrupt", "interrupted", "roll NAME", false},
		{"POST/rolls/*/end/(done)", "finish", "finished", "roll NAME", false},
		{"POST/rolls/*/end/(paused)", "pause", "paused", "roll NAME", false},
		{"POST/rolls/*/end/(aborted)", "abort", "aborted", "roll NAME", false},
		{"POST/rolls/*/end", "pause or finish", "paused or finished", "roll NAME", false},
		{"POST/rolls/*/take", "take", "took", "roll NAME over", false},
		{"POST/rolls/*/unlock", "abort", "aborted", "roll NAME by force", false},
		{"POST/rolls/*/*", "update", "updated", "roll NAME", false},
		{"POST/rolls", "start", "started", "a roll", false},
		{"*/access", "change", "changed", "the rights of client NAME", false},
		{"*/cluster/init", "found", "founded", "the cluster", false},
		{"*/cluster/removals", "change", "changed", "which nodes leave", false},
		{"*/cluster/level", "raise", "raised", "the feature level", false},
		{"*/cluster", "set", "set", "the cluster's NAME", false},
		{"*/certs/revoked", "revoke", "revoked", "a certificate", false},
		{"*/certs", "change", "changed", "the NAME of the certificates", false},
	}
}

// isDetail reports whether an event is a minor step that other events sum up. Such events are left
// out of the recent events below a list.
func isDetail(e *api.Event) bool {
	switch e.Kind {
	case api.EventAdmin:
		x, _ := purposeOf(e)
		return bodyOf(e).Roll != 0 || (x.isDetail && e.Why == "")
	case api.EventMetaLeader:
		return e.To == ""
	case api.EventSnapshot:
		return e.Why != "failed"
	default:
		return e.Kind == api.EventPhase || e.Kind == api.EventClaim
	}
}
