package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// queries are the questions that tidal asks a single member. Each takes the member's URL.
type queries interface {
	factQueries
	copyQueries

	status(ctx context.Context, url string) (*pb.StatusResponse, error)
	// readThroughQuorum makes a linearizable read. It succeeds only if the member is in contact with a
	// leader that has a quorum, and has applied everything that was committed.
	readThroughQuorum(ctx context.Context, url string) error
	members(ctx context.Context, url string) (*pb.MemberListResponse, error)
	// page returns the page at an HTTP address of a member, such as its metrics.
	page(ctx context.Context, url string) (string, error)
}

// client implements queries for real members, with the credentials that etcdctl would use.
type client struct {
	recipe system.Recipe
	// token is the result of the last login. It is kept because each login costs etcd a password hash
	// and an entry in its log.
	token atomic.Pointer[string]
}

func (c *client) status(ctx context.Context, url string) (answer *pb.StatusResponse, _ error) {
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		return err
	})
	return answer, err
}

func (c *client) readThroughQuorum(ctx context.Context, url string) error {
	return c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(canaryKey), CountOnly: true})
		return err
	})
}

func (c *client) members(ctx context.Context, url string) (answer *pb.MemberListResponse, _ error) {
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		return err
	})
	return answer, err
}

func (c *client) page(ctx context.Context, url string) (string, error) {
	config, err := c.tlsConfig()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	pages := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	page, err := system.Get(ctx, pages, url)
	return string(page), err
}

// moveLeader asks the leader at url to hand over to the member with that id, and waits until it has.
func (c *client) moveLeader(ctx context.Context, url string, target uint64) error {
	return c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: target})
		return err
	})
}

// callMember sends a request to the member at url. The request uses the plain connection, because the
// methods of etcd's client would wait for a member that is down instead of saying why they cannot reach it.
func (c *client) callMember(ctx context.Context, url string, request func(context.Context, *grpc.ClientConn) error) error {
	return c.call(ctx, []string{url}, func(ctx context.Context, connected *clientv3.Client) error {
		ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
		defer cancel()
		return explain(ctx, request(ctx, connected.ActiveConnection()))
	})
}

// callAny sends a request to any node of the recipe that accepts a connection, as applications do.
func (c *client) callAny(ctx context.Context, request func(context.Context, *clientv3.Client) error) error {
	return c.call(ctx, c.allURLs(), func(ctx context.Context, connected *clientv3.Client) error {
		return pastLearners(ctx, func() error { return request(ctx, connected) })
	})
}

// pastLearners repeats a request that a learner has refused, so that the client takes its next connection.
// It compares the text, because etcd 3.4 gives that refusal another code than later versions do.
func pastLearners(ctx context.Context, request func() error) error {
	const pause = 20 * time.Millisecond // The other connections may not be ready yet.
	refusalOfLearner := rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner)

	err := request()
	for err != nil && rpctypes.ErrorDesc(err) == refusalOfLearner && sleep.For(ctx, pause) {
		err = request()
	}
	return explain(ctx, err)
}

func (c *client) allURLs() []string {
	var urls []string
	for _, node := range c.recipe.Nodes {
		urls = append(urls, node.Values["url"])
	}
	return urls
}

// call runs a request on a new connection. If etcd wants a login, it logs in and repeats the request,
// which etcd has not carried out.
func (c *client) call(ctx context.Context, urls []string, request func(context.Context, *clientv3.Client) error) error {
	connected, err := c.connect(urls)
	if err != nil {
		return err
	}
	defer connected.Close() //nolint:errcheck // All answers have arrived.

	err = request(c.withToken(ctx), connected)
	if !wantsLogin(err) {
		return err
	}
	user, password := c.credentials()
	if user == "" {
		return system.Unknownf("%v; export ETCDCTL_USER and ETCDCTL_PASSWORD of a user with the role root", err)
	}

	logIn := func() error { return c.logIn(ctx, user, password) }
	return repeatAfterLogin(user, logIn, func() error { return request(c.withToken(ctx), connected) })
}

// repeatAfterLogin logs in, and repeats a request that etcd has refused. A new token can be stale at once, because each
// change of a user outdates it, and a member that has just started may not know it yet. etcd's own clients then log in
// again too.
func repeatAfterLogin(user string, logIn, request func() error) (err error) {
	const maxLogins = 5

	for range maxLogins {
		if err = logIn(); err != nil {
			return system.Unknownf("the login as %s failed: %v", user, err)
		}

		err = request()
		switch {
		case !wantsLogin(err):
			return err
		case !hasStaleToken(err):
			return system.Unknownf("%v; the user %s needs the role root", err, user)
		}
	}

	return system.Unknownf("%v, also after %d logins", err, maxLogins)
}

func hasStaleToken(err error) bool {
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision)
}

func wantsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrUserEmpty) ||
		errors.Is(err, rpctypes.ErrUserNotFound) || // The name in the client's certificate is no user.
		hasStaleToken(err) ||
		errors.Is(err, rpctypes.ErrPermissionDenied)
}

// credentials reads the variables of etcdctl, whose ETCDCTL_USER may also be USER:PASSWORD.
func (c *client) credentials() (user, password string) {
	user = c.recipe.Getenv("ETCDCTL_USER")
	password = c.recipe.Getenv("ETCDCTL_PASSWORD")
	if password == "" {
		user, password, _ = strings.Cut(user, ":")
	}
	return user, password
}

// logIn gets a token from any member, because a learner cannot issue one. All members accept it.
func (c *client) logIn(ctx context.Context, user, password string) error {
	connected, err := c.connect(c.allURLs())
	if err != nil {
		return err
	}
	defer connected.Close() //nolint:errcheck // The answer has arrived.
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	return pastLearners(ctx, func() error {
		answer, loginErr := connected.Authenticate(ctx, user, password)
		if loginErr == nil {
			c.token.Store(&answer.Token)
		}
		return loginErr
	})
}

func (c *client) withToken(ctx context.Context) context.Context {
	token := c.recipe.Getenv("ETCDCTL_AUTH_JWT_TOKEN")
	if own := c.token.Load(); own != nil {
		token = *own
	}
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// connect returns a client, which dials when it is first used.
func (c *client) connect(urls []string) (*clientv3.Client, error) {
	config, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}
	return clientv3.New(clientv3.Config{
		Endpoints:   urls,
		TLS:         config,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy()},
		// By default the client sends a refused token 100 times, which can take longer than a probe may.
		MaxUnaryRetries: 1,
	})
}

// tlsConfig reads the files anew for each connection, because a renewal may replace them during a roll.
func (c *client) tlsConfig() (*tls.Config, error) {
	files := transport.TLSInfo{
		TrustedCAFile: cmp.Or(c.recipe.CA, c.recipe.Getenv("ETCDCTL_CACERT")),
		CertFile:      cmp.Or(c.recipe.Cert, c.recipe.Getenv("ETCDCTL_CERT")),
		KeyFile:       cmp.Or(c.recipe.Key, c.recipe.Getenv("ETCDCTL_KEY")),
	}
	config, err := files.ClientConfig()
	if err != nil {
		return nil, system.Unknownf("read the TLS files: %v", err)
	}
	return config, nil
}

// explain turns the error of a request that was made under ctx into one of etcd's own errors, or else
// into a short text without gRPC's wrapping and without the local port.
func explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return system.ErrTimeout
	}
	if own, isEtcds := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); isEtcds {
		return own
	}

	// etcd 3.4 sends this refusal with a text that its client library does not know.
	if grpcstatus.Convert(err).Message() == "auth: revision in header is old" {
		return rpctypes.ErrAuthOldRevision
	}

	wrapping := regexp.MustCompile(`connection error: desc = |transport: |Error while dialing: |\S+:\d+->|["\\]`)
	return fmt.Errorf("gRPC: %s", wrapping.ReplaceAllString(grpcstatus.Convert(err).Message(), ""))
}
