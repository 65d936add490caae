package client

import (
	"context"
	"crypto/tls"
	"iter"
	"tidal/node/api"
	"time"
)

const DefaultTimeout time.Duration = 30000000000

var ErrTLS error
var ErrUnreachable error

func New(o Options) (*Client, error)

type BatchOptions struct {
	Key      string
	Position api.Position
}

type Client struct {
	_ [0]func()
}

func (*Client) Batch(ctx context.Context, table string, changes []api.Change, o BatchOptions) (api.Version, error)
func (*Client) BatchLines(ctx context.Context, table string, body []byte, o BatchOptions) (api.Version, error)
func (*Client) Endpoints() []string
func (*Client) Close()
func (*Client) Found(ctx context.Context, members []string) (api.Founded, error)
func (*Client) MoveReplica(ctx context.Context, table string, from string, to string) (api.Table, error)
func (*Client) HandTable(ctx context.Context, table string, o api.HandOver) (api.Table, error)
func (*Client) ReplaceNode(ctx context.Context, node string) error
func (*Client) Nodes(ctx context.Context) ([]api.Node, error)
func (*Client) DrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error)
func (*Client) UndrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error)
func (*Client) RestartNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error)
func (*Client) ReloadCerts(ctx context.Context, node string) (api.NodeReport, error)
func (*Client) Revoke(ctx context.Context, r api.Revocation) error
func (*Client) Rotation(ctx context.Context) (r api.Rotation, err error)
func (*Client) Rotate(ctx context.Context, r api.Rotation) error
func (*Client) Level(ctx context.Context) (l api.ClusterLevel, err error)
func (*Client) RaiseLevel(ctx context.Context, level uint64) (l api.ClusterLevel, err error)
func (*Client) Revoked(ctx context.Context) ([]api.Revocation, error)
func (*Client) Programs(ctx context.Context, endpoint string) (api.Programs, error)
func (*Client) CheckProgram(ctx context.Context, endpoint string, sha256 string) (api.Program, error)
func (*Client) SendProgram(ctx context.Context, endpoint string, sha256 string, content []byte) (api.Program, error)
func (*Client) Rolls(ctx context.Context) ([]api.Roll, error)
func (*Client) Roll(ctx context.Context, id uint64) (api.Roll, error)
func (*Client) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, ch api.RollChange) (api.Roll, error)
func (*Client) Requests(ctx context.Context, endpoint string) (api.RequestReport, error)
func (*Client) Get(ctx context.Context, table string, key string, o ReadOptions) (Row, error)
func (*Client) Head(ctx context.Context, table string, key string, o ReadOptions) (Row, error)
func (*Client) Put(ctx context.Context, table string, key string, value []byte, o WriteOptions) (api.Version, error)
func (*Client) Delete(ctx context.Context, table string, key string, o WriteOptions) error
func (*Client) Page(ctx context.Context, table string, o ScanOptions) (Page, error)
func (*Client) Rows(ctx context.Context, table string, o ScanOptions) iter.Seq2[api.Row, error]
func (*Client) PutTable(ctx context.Context, name string, s api.TableSettings) (table api.Table, created bool, err error)
func (*Client) Table(ctx context.Context, name string) (api.Table, error)
func (*Client) Tables(ctx context.Context) ([]api.Table, error)
func (*Client) CheckTable(ctx context.Context, name string) (api.TableCheck, error)
func (*Client) DropTable(ctx context.Context, name string) error
func (*Client) Status(ctx context.Context) (api.Status, error)
func (*Client) FreshStatus(ctx context.Context) (api.Status, error)
func (*Client) StatusOf(ctx context.Context, endpoint string) (api.Status, error)
func (*Client) LocalStatus(ctx context.Context, endpoint string) (api.LocalStatus, error)
func (*Client) Health(ctx context.Context, endpoint string) (api.Health, error)
func (*Client) Window(ctx context.Context, endpoint string, q api.TableQuery) (api.Status, error)
func (*Client) Brief(ctx context.Context, endpoint string) (api.LocalStatus, error)
func (*Client) Events(ctx context.Context, endpoint string, after string, f func(api.Event)) error

type EndpointError struct {
	Endpoint string
	Err      error
}

func (*EndpointError) Error() string
func (*EndpointError) Unwrap() error

type Options struct {
	Endpoints []string
	TLS       *tls.Config
	Renewed   func() uint64
	Timeout   time.Duration
	Conns     int
	Once      bool
	Streams   bool
}

type Page struct {
	api.Page
	Lag  uint64
	Node string
}

type ReadOptions struct {
	Local bool
}

type Row struct {
	Value    []byte
	Size     int64
	Version  api.Version
	Lag      uint64
	Node     string
	Owner    string
	Position api.Position
}

type ScanOptions struct {
	Prefix string
	From   string
	To     string
	After  string
	Limit  int
	Local  bool
}

type UnreachableError struct {
	Causes []*EndpointError
}

func (*UnreachableError) Error() string
func (*UnreachableError) Unwrap() []error

type WriteOptions struct {
	IfMatch  []api.Version
	IfExists bool
	IfAbsent bool
	Key      string
	Position api.Position
}
