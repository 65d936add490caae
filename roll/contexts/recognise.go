package contexts

// This file recognises an etcd that an operator has named as a node of tidal.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
)

const (
	recognitionLimit = 2 * time.Second
	maxMemberList    = 1 << 20 // bytes
)

// etcdMember is an entry of etcd's list of members.
type etcdMember struct {
	Name       string   `json:"name"`
	ClientURLs []string `json:"clientURLs"`
}

// ExplainIfEtcd returns the error of a command that has asked a tidal cluster. If the target's first endpoint is a member
// of etcd instead, the error says so, and its hint is the command that adds a context for that cluster.
func ExplainIfEtcd(ctx context.Context, selector Selector, t Target, failure error) error {
	return explainIfEtcd(ctx, t, failure, func(members []etcdMember) string {
		if t.Name == "" {
			addition := commandThatAddsEtcd(unusedContextName(selector), t, members)
			return "add a context for it, and repeat the command without --endpoint, --ca, --cert and --key: " + addition
		}

		removal := "tidal context remove " + shelltext.Quote(t.Name)
		addition := commandThatAddsEtcd(t.Name, t, members)
		return "context " + t.Name + " is for tidal, so replace it with one for etcd: " + removal + " && " + addition
	})
}

// ExplainIfNewContextIsEtcd is like ExplainIfEtcd, for a context that `tidal context add NAME --endpoint URL` has refused.
// That command otherwise contacts no server, so this asks only if the client certificate is not one of tidal.
func ExplainIfNewContextIsEtcd(ctx context.Context, name string, refused ClusterContext, failure error) error {
	if !errors.Is(failure, pki.ErrNoIdentity) {
		return failure
	}

	t := Target{ClusterContext: refused}
	return explainIfEtcd(ctx, t, failure, func(members []etcdMember) string {
		return "--endpoint is for tidal, and etcd needs --profile: " + commandThatAddsEtcd(name, t, members)
	})
}

func explainIfEtcd(ctx context.Context, t Target, failure error, hintFor func([]etcdMember) string) error {
	code := fault.CodeOf(failure)
	mayBeForeign := code == fault.Failed || code == fault.Auth || code == fault.Config || errors.Is(failure, client.ErrTLS)
	if !mayBeForeign || len(t.Endpoints) == 0 {
		return failure
	}

	members, isEtcd := askEtcd(ctx, t)
	if !isEtcd {
		return failure
	}

	explained := fault.WithCode(code, fmt.Errorf("%s is a member of etcd, and not a node of tidal", t.Endpoints[0]))
	return fault.WithHint(explained, hintFor(members))
}

// unusedContextName returns etcd, or a name such as etcd-2 if the operator's file has that context already.
func unusedContextName(selector Selector) string {
	// Without a readable file, no name is taken, and `tidal context add` reports the cause.
	path, _ := selector.ContextsPath()
	file, _ := ReadContexts(path)

	name := "etcd"
	for number := 2; ; number++ {
		if _, isTaken := file.Clusters[name]; !isTaken {
			return name
		}
		name = fmt.Sprint("etcd-", number)
	}
}

// askEtcd returns the members of the etcd at a target's first endpoint. If etcd does not list them, as without a login,
// it returns the endpoint itself.
func askEtcd(ctx context.Context, t Target) (members []etcdMember, isEtcd bool) {
	web, err := ProbeClient(t.Files())
	if err != nil {
		return nil, false
	}

	ctx, cancel := context.WithTimeout(ctx, recognitionLimit)
	defer cancel()

	ask := func(method, path, body string) []byte {
		request, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(t.Endpoints[0], "/")+path, strings.NewReader(body))
		if err != nil {
			return nil
		}

		response, err := web.Do(request)
		if err != nil {
			return nil
		}
		defer response.Body.Close() //nolint:errcheck // It is only read.

		answer, _ := io.ReadAll(io.LimitReader(response.Body, maxMemberList)) // A part of an answer is no valid JSON.
		return answer
	}

	// tidal answers /version as etcd does, but has a route of its own for its status.
	isTidal := json.Valid(ask(http.MethodGet, "/cluster/status", ""))
	if isTidal || !strings.Contains(string(ask(http.MethodGet, "/version", "")), `"etcdserver"`) {
		return nil, false
	}

	// The port for clients has the first list, and the port for peers the second.
	var list struct {
		Members []etcdMember `json:"members"`
	}
	if json.Unmarshal(ask(http.MethodPost, "/v3/cluster/member/list", "{}"), &list) == nil && len(list.Members) > 0 {
		return list.Members, true
	}
	if json.Unmarshal(ask(http.MethodGet, "/members", ""), &members) == nil && len(members) > 0 {
		return members, true
	}

	return []etcdMember{{ClientURLs: t.Endpoints[:1]}}, true
}

func commandThatAddsEtcd(name string, t Target, members []etcdMember) string {
	words := []string{"tidal context add " + shelltext.Quote(name) + " --profile etcd"}

	for i, member := range members {
		if len(member.ClientURLs) == 0 { // It has never started.
			continue
		}
		address, err := url.Parse(member.ClientURLs[0])
		if err != nil {
			continue
		}

		id := strings.ToLower(member.Name)
		if api.CheckNode(id) != nil {
			id = fmt.Sprint("member-", i+1)
		}
		words = append(words, "--node "+shelltext.Quote(id+"="+cmp.Or(address.Host, "HOST")))
	}

	for _, file := range [][2]string{{"--ca", t.CA}, {"--cert", t.Cert}, {"--key", t.Key}} {
		if file[1] != "" {
			words = append(words, file[0]+" "+shelltext.Quote(file[1]))
		}
	}

	return strings.Join(append(words, "--use"), " ")
}
