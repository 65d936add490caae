package etcdmove

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/node/kit/usertext"
)

const (
	retryPause = 200 * time.Millisecond
	pageBytes  = 4 << 20 // that a page of keys aims at
	firstPage  = 16      // keys
	largePage  = 2048
	leaseCalls = 16 // at a time

	everyKey = "\x00" // as both ends of a range
)

// errUnimplemented is wrapped by the error of a call that the server does not have.
var errUnimplemented = errors.New("the call is not implemented")

// Etcd is a client of an etcd cluster. It is safe for concurrent use.
type Etcd struct {
	name           string
	conn           connection
	patience       time.Duration // for a call with its retries
	user, password string

	token   atomic.Pointer[string] // nil: the next call authenticates
	cluster atomic.Uint64          // id in the first answer; 0: etcd has not answered yet
}

// connection is a grpc.ClientConn.
type connection interface {
	grpc.ClientConnInterface
	Close() error
}

// answer is a response of etcd.
type answer interface {
	GetHeader() *etcdserverpb.ResponseHeader
}

// call sends a request that may be repeated, until etcd answers it. The errors of etcd match those of rpctypes.
func call[Q any, A answer](ctx context.Context, e *Etcd, method func(context.Context, Q, ...grpc.CallOption) (A, error), request Q) (a A, err error) {
	err = e.retry(ctx, func(ctx context.Context) (failed error) {
		a, failed = method(ctx, request)
		return failed
	})
	if err != nil {
		return a, err
	}
	if id := a.GetHeader().GetClusterId(); !e.cluster.CompareAndSwap(0, id) && e.cluster.Load() != id {
		return a, refusef("name the members of one etcd", "%s answers as two clusters, %x and %x", e.name, e.cluster.Load(), id)
	}
	return a, nil
}

// retry runs try with credentials, again after transient errors. An etcd that has never answered gets one attempt, so
// that a wrong address or certificate is reported at once.
func (e *Etcd) retry(ctx context.Context, try func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, e.patience)
	defer cancel()
	for {
		signed, err := e.sign(limited)
		if err == nil {
			err = try(signed)
		}
		known := rpctypes.Error(err)
		expired := e.user != "" && (errors.Is(known, rpctypes.ErrInvalidAuthToken) || errors.Is(known, rpctypes.ErrAuthOldRevision))
		if expired {
			e.token.Store(nil)
		}
		transient := expired || errors.Is(known, rpctypes.ErrTooManyRequests) || status.Code(err) == codes.Unavailable
		if !transient || e.cluster.Load() == 0 || !sleep.For(limited, retryPause) {
			return orEnded(ctx, e.explain(err))
		}
	}
}

// sign adds the user's token to ctx.
func (e *Etcd) sign(ctx context.Context) (context.Context, error) {
	if e.user == "" {
		return ctx, nil
	}
	token := e.token.Load()
	if token == nil {
		a, err := etcdserverpb.NewAuthClient(e.conn).Authenticate(ctx, &etcdserverpb.AuthenticateRequest{Name: e.user, Password: e.password})
		if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled) {
			return nil, err
		}
		token = new(a.GetToken())
		e.token.Store(token)
	}
	if *token == "" {
		return ctx, nil
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *token), nil
}

// explain gives an error of gRPC its exit code and its hint. It returns nil for nil.
func (e *Etcd) explain(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	cause := errors.New(s.Message())
	if known, is := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); is && strings.HasPrefix(s.Message(), "etcdserver: ") {
		cause = known
	}
	if s.Code() == codes.Unimplemented {
		cause = fmt.Errorf("%w: %w", errUnimplemented, cause)
	}
	err = fmt.Errorf("etcd at %s: %w", e.name, cause)
	switch {
	case s.Code() == codes.PermissionDenied, s.Code() == codes.Unauthenticated, errors.Is(err, rpctypes.ErrUserEmpty), errors.Is(err, rpctypes.ErrAuthFailed):
		return fault.WithHint(fault.WithCode(fault.Auth, err), "--etcd-user or --etcd-cert must name a user with access to all keys")
	case s.Code() == codes.Unavailable && strings.Contains(s.Message(), "tls: "): // gRPC keeps only the text of a failed handshake.
		return fault.WithHint(fault.WithCode(fault.Auth, err), tlsHint)
	case s.Code() == codes.Unavailable, s.Code() == codes.DeadlineExceeded:
		return fault.WithHint(fault.WithCode(fault.Unreachable, err), "`etcdctl endpoint health` tests the same URL and certificates")
	}
	return err
}

// revision returns etcd's current revision.
func (e *Etcd) revision(ctx context.Context) (int64, error) {
	a, err := call(ctx, e, etcdserverpb.NewKVClient(e.conn).Range, &etcdserverpb.RangeRequest{Key: []byte(everyKey), CountOnly: true})
	return a.GetHeader().GetRevision(), err
}

func rowOf(kv *mvccpb.KeyValue) *api.Change {
	head := &api.RowHead{Created: kv.GetCreateRevision(), Modified: kv.GetModRevision(), Writes: kv.GetVersion(), Lease: api.LeaseID(kv.GetLease())}
	return &api.Change{Key: string(kv.GetKey()), Value: kv.GetValue(), Head: head}
}

// scan calls f for all keys at a revision, in their order.
func (e *Etcd) scan(ctx context.Context, revision int64, f func(*api.Change) error) error {
	q := &etcdserverpb.RangeRequest{Key: []byte(everyKey), RangeEnd: []byte(everyKey), Revision: revision, Limit: firstPage}
	for {
		page, err := call(ctx, e, etcdserverpb.NewKVClient(e.conn).Range, q)
		if err != nil {
			return err
		}
		size := 1
		for _, kv := range page.GetKvs() {
			row := rowOf(kv)
			if err = f(row); err != nil {
				return err
			}
			size = size + len(row.Key) + len(row.Value)
			q.Key = []byte(row.Key + "\x00")
		}
		if !page.GetMore() {
			return nil
		}
		q.Limit = max(firstPage, min(4*q.Limit, q.GetLimit()*pageBytes/int64(size), largePage))
	}
}

// changes returns whole revisions after one, with their previous keys: at least one, and no more than up to last. A
// watch that is opened for each call needs no goroutine, and resumes on any member.
func (e *Etcd) changes(ctx context.Context, after, last int64) (events []*mvccpb.Event, err error) {
	create := &etcdserverpb.WatchCreateRequest{Key: []byte(everyKey), RangeEnd: []byte(everyKey), StartRevision: after + 1, PrevKv: true}
	err = e.retry(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, failed := etcdserverpb.NewWatchClient(e.conn).Watch(ctx)
		if failed != nil {
			return failed
		}
		_ = stream.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv has the error
		events, failed = receive(stream, last)
		return failed
	})
	return events, err
}

// receive reads a watch up to a revision, or until it has a page of events.
func receive(stream etcdserverpb.Watch_WatchClient, last int64) (events []*mvccpb.Event, _ error) {
	for size, reached := 0, int64(0); reached < last && size < pageBytes; {
		a, err := stream.Recv()
		switch {
		case err != nil:
			return nil, err
		case a.GetCompactRevision() != 0:
			return nil, rpctypes.ErrGRPCCompacted
		case a.GetCanceled() && a.GetCancelReason() == rpctypes.ErrGRPCInvalidAuthToken.Error():
			return nil, rpctypes.ErrGRPCInvalidAuthToken
		case a.GetCanceled():
			return nil, status.Error(codes.Aborted, "the watch was cancelled: "+a.GetCancelReason())
		}
		for _, event := range a.GetEvents() {
			reached = event.GetKv().GetModRevision()
			if reached <= last {
				events = append(events, event)
				size = size + len(event.GetKv().GetKey()) + len(event.GetKv().GetValue())
			}
		}
	}
	return events, nil
}

// leaseIDs lists etcd's leases.
func (e *Etcd) leaseIDs(ctx context.Context) (map[api.LeaseID]bool, error) {
	a, err := call(ctx, e, etcdserverpb.NewLeaseClient(e.conn).LeaseLeases, &etcdserverpb.LeaseLeasesRequest{})
	ids := map[api.LeaseID]bool{}
	for _, l := range a.GetLeases() {
		ids[api.LeaseID(l.GetID())] = true
	}
	return ids, err
}

// terms returns the granted TTLs of those leases that have not ended.
func (e *Etcd) terms(ctx context.Context, ids map[api.LeaseID]bool) (map[api.LeaseID]int64, error) {
	var mu sync.Mutex
	ttls := map[api.LeaseID]int64{}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(leaseCalls)
	for id := range ids {
		g.Go(func() error {
			a, err := call(ctx, e, etcdserverpb.NewLeaseClient(e.conn).LeaseTimeToLive, &etcdserverpb.LeaseTimeToLiveRequest{ID: int64(id)})
			mu.Lock()
			if a.GetGrantedTTL() > 0 {
				ttls[id] = a.GetGrantedTTL()
			}
			mu.Unlock()
			return err
		})
	}
	return ttls, g.Wait()
}

// maxPEM is the size of the largest file of certificates.
const maxPEM = 4 << 20

const tlsHint = "--etcd-cacert, --etcd-cert and --etcd-key take the files that etcdctl uses"

// EtcdOptions say how to reach an etcd.
type EtcdOptions struct {
	URLs           string // with commas
	URLFlag        string // that has the URLs, for errors
	CA, Cert, Key  string // files
	RequireTLS     bool
	User, Password string
	Patience       time.Duration // for a call with its retries
}

// Connect returns a client, without dialing.
func Connect(o EtcdOptions) (*Etcd, error) {
	addresses, secure, err := parseURLs(o.URLs, o.CA != "" || o.Cert != "")
	if err != nil {
		return nil, fault.Usagef("--%s: %v", o.URLFlag, err)
	}
	e := &Etcd{name: o.URLs, patience: o.Patience, user: o.User, password: o.Password}
	transport := insecure.NewCredentials()
	if !secure && o.RequireTLS {
		return nil, fault.Usagef("--etcd-cacert, --etcd-cert and --etcd-key need an https URL in --%s", o.URLFlag)
	}
	if secure {
		conf, bad := loadTLS(o.CA, o.Cert, o.Key)
		if bad != nil {
			return nil, bad
		}
		transport = credentials.NewTLS(conf)
	}
	members := manual.NewBuilderWithScheme("etcd")
	members.InitialState(resolver.State{Addresses: addresses})
	e.conn, err = grpc.NewClient("etcd:///members", grpc.WithResolvers(members), grpc.WithTransportCredentials(transport), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	return e, err
}

// Close ends the connection, after all calls.
func (e *Etcd) Close() {
	_ = e.conn.Close() // it fails only if it is closed already
}

// parseURLs reads a list of endpoints. As in etcdctl, one without a scheme uses TLS if certificates are given.
func parseURLs(list string, certificates bool) (addresses []resolver.Address, secure bool, _ error) {
	for i, text := range strings.Split(list, ",") {
		full := strings.TrimSpace(text)
		if !strings.Contains(full, "://") {
			full = map[bool]string{false: "http://", true: "https://"}[certificates] + full
		}
		u, err := url.Parse(full)
		switch {
		case err == nil && u.User != nil:
			return nil, false, errors.New("a URL of etcd has no user: use --etcd-user")
		case err != nil, u.Scheme != "http" && u.Scheme != "https", u.Hostname() == "", u.Port() == "", strings.Trim(u.RequestURI(), "/") != "":
			return nil, false, fmt.Errorf("%q is not a URL such as https://etcd.example.com:2379", text)
		case i > 0 && secure != (u.Scheme == "https"):
			return nil, false, errors.New("it mixes http and https")
		}
		addresses = append(addresses, resolver.Address{Addr: u.Host, ServerName: u.Host})
		secure = u.Scheme == "https"
	}
	return addresses, secure, nil
}

// loadTLS reads the files that are named. Package pki cannot: it accepts only certificates with tidal's identities.
func loadTLS(ca, cert, key string) (*tls.Config, error) {
	if (cert == "") != (key == "") {
		return nil, fault.Usagef("--etcd-cert and --etcd-key go together")
	}
	unusable := func(err error) error { return fault.WithHint(fault.WithCode(fault.Config, err), tlsHint) }
	text := map[string][]byte{}
	for _, path := range []string{ca, cert, key} {
		if path == "" {
			continue
		}
		b, err := usertext.ReadFile(path, maxPEM)
		if err != nil {
			return nil, unusable(err)
		}
		text[path] = b
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text[ca]) {
			return nil, unusable(fmt.Errorf("--etcd-cacert: %s has no certificate in PEM", ca))
		}
	}
	if cert != "" {
		pair, err := tls.X509KeyPair(text[cert], text[key])
		if err != nil {
			return nil, unusable(fmt.Errorf("--etcd-cert %s with --etcd-key %s: %w", cert, key, err))
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}
