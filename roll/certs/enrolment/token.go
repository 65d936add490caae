package enrolment

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/grants"
)

// TokenRequest describes a token that lets one node or client enrol one key.
type TokenRequest struct {
	Subject   Subject
	Argument  string          // for Subject
	Life      time.Duration   // of the certificates; 0: the cluster's
	TTL       time.Duration   // of the token
	Endpoints []string        // at which the token is redeemed; none: the members' addresses
	Grant     api.AccessGrant // for a client; it may have no tables
}

// CreateToken has the cluster make a token, and gives its client the tables of the request.
func CreateToken(ctx context.Context, notes phrase.Notes, cl *client.Client, request *TokenRequest) (api.Token, error) {
	registry, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return api.Token{}, err
	}
	status, err := cl.Status(ctx)
	if err != nil {
		return api.Token{}, fmt.Errorf("ask for the members: %w", err)
	}

	order, err := request.Subject(request.Argument, &status, &registry)
	if err != nil {
		return api.Token{}, err
	}
	order.Life = wholeSeconds(request.Life)
	order.TTL = wholeSeconds(request.TTL)
	order.Endpoints = request.Endpoints

	token, err := cl.CreateToken(ctx, order)
	if api.CodeOf(err) == api.CodeBadRequest {
		err = fault.WithCode(fault.Usage, err)
	}
	if err != nil {
		return api.Token{}, err
	}

	// Confine the client before the token is given out, so that nobody can use it with wider rights.
	if err = grants.ToHolderOfToken(ctx, notes, cl, token.Identity, request.Grant); err != nil {
		return api.Token{}, fmt.Errorf("no token is given out: %w", err)
	}
	if node := api.NodeOf(order.Identity); authority.IsIssuer(&registry, node) {
		notes.Notef("the token retires the issuer of node %[1]s: when the node serves again, run `tidal certs issuer add %[1]s`", node)
	}
	return token, nil
}

// wholeSeconds converts a duration to seconds. It rounds up, because a result of 0 would select the
// default.
func wholeSeconds(d time.Duration) int64 {
	seconds := int64(d / time.Second)
	if d%time.Second > 0 {
		seconds++
	}
	return seconds
}

// Subject turns the argument that names a node or a client into the order for its token. It is ForNode or ForClient.
type Subject func(arg string, s *api.Status, r *api.Registry) (api.TokenOrder, error)

// ForClient is the Subject for an argument of the form NAME=ROLE.
func ForClient(arg string, s *api.Status, _ *api.Registry) (api.TokenOrder, error) {
	clients, err := pki.ParseClients([]string{arg})
	if err != nil {
		return api.TokenOrder{}, err
	}
	identity := pki.Identity{Cluster: s.Cluster, Role: clients[0].Role, Name: clients[0].Name}
	return api.TokenOrder{Identity: identity.String()}, nil
}

// ForNode is the Subject for an argument of the form ID=HOST[:PORT][,NAME…]. For a member, the id alone is enough.
func ForNode(arg string, s *api.Status, r *api.Registry) (api.TokenOrder, error) {
	nodes, err := pki.ParseNodes([]string{arg})
	if err != nil {
		return api.TokenOrder{}, err
	}
	id := nodes[0].ID
	names := nodes[0].Names
	if api.CheckNode(id) != nil {
		return api.TokenOrder{}, fault.Usagef("%q is not a node id", id)
	}

	o := api.TokenOrder{Identity: pki.Identity{Cluster: s.Cluster, Node: id}.String()}
	if len(names) > 0 {
		host, port, splitErr := net.SplitHostPort(names[0])
		if splitErr != nil {
			host = strings.Trim(names[0], "[]")
			port = membersPort(s)
		}
		o.Advertise = "https://" + net.JoinHostPort(host, port)
		o.Names = names[1:]
		return o, nil
	}

	// A member that has lost its key keeps its address and its names.
	i := slices.IndexFunc(s.Members, func(m api.Member) bool { return m.Node == id })
	if i < 0 {
		return o, fault.WithHint(fault.Usagef("node %s is not a member, so its host is needed", id), "write it as "+id+"=HOST")
	}
	o.Advertise = s.Members[i].Address
	if e := slices.IndexFunc(r.Enrolled, func(e api.Enrolment) bool { return e.Identity == o.Identity }); e >= 0 {
		o.Names = r.Enrolled[e].Names
	}
	return o, nil
}

func membersPort(s *api.Status) string {
	var port string
	if len(s.Members) > 0 {
		if u, err := url.Parse(s.Members[0].Address); err == nil {
			port = u.Port()
		}
	}
	return cmp.Or(port, strconv.Itoa(config.DefaultPort))
}

// OfferToken tells the user how a member gets a new key, if certificates are automatic.
func OfferToken(ctx context.Context, notes phrase.Notes, cl *client.Client, node string) {
	r, err := cl.Registry(ctx)
	if err != nil || r.Trust == nil {
		return
	}
	notes.Notef("if node %[1]s has lost its folder of certificates too, `tidal node add %[1]s=HOST` sets it up again over ssh", node)
	notes.Notef("without ssh, first give the output of `tidal certs token node %s` to `tidal join -` there", node)
}
