package tui

import (
	"cmp"
	"fmt"
	"path"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/escape"
)

// sentence describes an event in words. For an administrative request it gives the purpose, such as
// "asked to drop table t", instead of the route and the body.
func sentence(e *api.Event) string {
	purpose := purposeOf(e)
	if purpose == "" {
		return escape.Controls(eventText(e))
	}
	text := cmp.Or(e.Client, "a client") + " asked to " + purpose
	if e.Why != "" {
		text += ", and failed with " + e.Why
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

// purposeOf returns what an administrative request asks for, or "".
func purposeOf(e *api.Event) string {
	words := strings.FieldsFunc(e.Request, func(r rune) bool { return r == ' ' || r == '?' })
	if e.Kind != api.EventAdmin || len(words) < 2 {
		return ""
	}
	route := strings.Replace(words[1], "/v1/node/", "/v1/nodes/"+e.Node+"/", 1)
	request := words[0] + strings.TrimPrefix(route, "/v1")
	if strings.HasPrefix(request, "POST/rolls/") && len(words) > 2 {
		request += "/" + words[2] // Append the roll's new status.
	}
	segments := append(strings.Split(request, "/"), "", "", "", "")
	for _, x := range purposes() {
		length := strings.Count(x.prefix, "/") + 1
		if matches, _ := path.Match(x.prefix, path.Join(segments[:length]...)); matches {
			return strings.NewReplacer("NAME", segments[2], "PART", segments[3]).Replace(x.text)
		}
	}
	return ""
}

// purpose holds the text to show for requests whose method and path begin with the pattern prefix.
// In text, NAME and PART are replaced by the second and the third segment of the path.
type purpose struct{ prefix, text string }

// purposes returns the known requests. The first match wins, so more specific patterns come first.
func purposes() []purpose {
	return []purpose{
		{"POST/tables/*/replicas", "move a replica of table NAME"},
		{"POST/tables/*/*", "PART table NAME"},
		{"PUT/tables/*/read-only", "change whether table NAME is read-only"},
		{"PUT/tables/*/*", "set the PART of table NAME"},
		{"PUT/tables", "create table NAME"},
		{"DELETE/tables", "drop table NAME"},
		{"GET/nodes", "read the PART of node NAME"},
		{"*/nodes/*/certs", "load certificates on node NAME"},
		{"POST/nodes/*/binary", "check a binary on node NAME"},
		{"*/nodes/*/binary", "prepare a binary on node NAME"},
		{"*/nodes/*/issuer", "make node NAME an issuer"},
		{"POST/nodes", "PART node NAME"},
		{"POST/rolls/*/ask", "interrupt roll NAME"},
		{"POST/rolls/*/end/(done)", "record roll NAME as done"},
		{"POST/rolls/*/end/(paused)", "pause roll NAME"},
		{"POST/rolls/*/end/(aborted)", "abort roll NAME"},
		{"POST/rolls/*/end", "pause or finish roll NAME"},
		{"POST/rolls/*/*", "PART roll NAME"},
		{"POST/rolls", "start a roll"},
		{"*/access", "change the rights of client NAME"},
		{"*/cluster/init", "found the cluster"},
		{"*/cluster/removals", "change which nodes leave"},
		{"*/cluster", "set the cluster's NAME"},
		{"*/certs/revoked", "revoke a certificate"},
		{"*/certs", "change the NAME of the certificates"},
	}
}

// isDetail reports whether an event is a minor step that other events sum up. Such events are left
// out of the recent events below a list.
func isDetail(e *api.Event) bool {
	orderOfRoll := e.Kind == api.EventAdmin && (strings.Contains(e.Request, `"roll":`) || strings.Contains(e.Request, "/binary"))
	election := e.Kind == api.EventMetaLeader && e.To == ""
	copied := e.Kind == api.EventSnapshot && e.Why != "failed"
	purpose := purposeOf(e)
	createdOrDropped := e.Why == "" && (strings.HasPrefix(purpose, "create table ") || strings.HasPrefix(purpose, "drop table "))
	return orderOfRoll || createdOrDropped || election || copied || e.Kind == api.EventPhase || e.Kind == api.EventClaim
}
