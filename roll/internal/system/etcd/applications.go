package etcd

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file uses a member as the applications do.

// UseAsApplications implements system.Inspectable.
func (c *cluster) UseAsApplications(ctx context.Context, id string) facts.Set {
	var set facts.Set
	for _, login := range c.recipe.Logins() {
		set.AddAttempt(system.KindLogins, login.FactName(), c.tryLogin(ctx, c.recipe.Node(id).Values["url"], login))
	}
	return set
}

// tryLogin logs in at one member, and reads there. The roles of a user are replicated, so it is enough that the member knows
// who asks, even if that user may not read the key.
func (c *cluster) tryLogin(ctx context.Context, url string, login system.Login) error {
	recipe := c.recipe
	if login.Cert != "" {
		recipe.Cert, recipe.Key = login.Cert, login.Key
	}
	ofApplication := &client{recipe: recipe}

	connected, err := ofApplication.connect([]string{url})
	if err != nil {
		return err
	}
	defer connected.Close() //nolint:errcheck // All answers have arrived.

	ctx, cancel := context.WithTimeout(ctx, recipe.Timeout)
	defer cancel()

	// Each change of a user outdates the tokens, so a busy cluster may need a second login.
	const mostLogins = 5
	for range mostLogins {
		if err = readAs(ctx, connected.ActiveConnection(), login); !hasStaleToken(err) {
			break
		}
	}

	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	return err
}

func readAs(ctx context.Context, conn *grpc.ClientConn, login system.Login) error {
	if login.User != "" {
		answer, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: login.User, Password: login.Password})
		if err = explain(ctx, err); err != nil && !errors.Is(err, rpctypes.ErrAuthNotEnabled) {
			return err
		}
		if token := answer.GetToken(); token != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
		}
	}

	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(canaryKey), CountOnly: true})
	return explain(ctx, err)
}

// checkAdmitsApplications requires that the next leader admits each login that the present one admits.
func (c *cluster) checkAdmitsApplications(ctx context.Context, s *snapshot, candidate string) error {
	useLeader := func() (set facts.Set) {
		for _, m := range s.members {
			if m.leads() && m.node != "" {
				set = c.UseAsApplications(ctx, m.node)
			}
		}
		return set
	}

	if lacked, isLacked := c.recipe.FirstLackedUse(c.UseAsApplications(ctx, candidate), useLeader); isLacked {
		return system.Refuse("no member can take over: "+candidate+" lacks "+lacked, system.LackedUseHint)
	}
	return nil
}

// addTrust notes the authorities whose clients a member admits. It names them in each handshake, so this needs no login
// of an application.
func (c *cluster) addTrust(ctx context.Context, set *facts.Set, url string) {
	if parseURL(url).Scheme != "https" {
		return
	}

	names, err := c.queries.trustedAuthorities(ctx, url)
	if err != nil {
		set.AddUnread(facts.KindTrust, err)
	}
	for _, name := range names {
		set.Facts = append(set.Facts, facts.Fact{Kind: facts.KindTrust, Name: "its trust in the authority " + name, Settings: "trusted-ca-file"})
	}
}

func (c *client) trustedAuthorities(ctx context.Context, url string) (names []string, _ error) {
	config, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}

	ownCertificate := config.GetClientCertificate
	config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		for _, encoded := range request.AcceptableCAs {
			names = append(names, subjectName(encoded))
		}

		if ownCertificate == nil {
			return &tls.Certificate{}, nil
		}
		return ownCertificate(request)
	}

	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", parseURL(url).Host)
	if err != nil {
		return nil, system.PlainCause(ctx, err)
	}
	_ = conn.Close() // Nothing was sent.
	return names, nil
}

// subjectName returns a subject as text, such as "CN=etcd-ca".
func subjectName(encoded []byte) string {
	var subject pkix.RDNSequence
	_, _ = asn1.Unmarshal(encoded, &subject) // A damaged subject gives an empty name, in a file as in a handshake.
	return subject.String()
}
