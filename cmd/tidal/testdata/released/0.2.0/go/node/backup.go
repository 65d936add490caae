package backup

import (
	"context"
	"io"
	"iter"
	"tidal/node/api"
	"tidal/node/client"
	"time"
)

func Apply(base Rows, changes Rows) Rows
func Create(ctx context.Context, cl *client.Client, out io.Writer, o CreateOptions) (Contents, error)
func CreateFile(ctx context.Context, cl *client.Client, path string, o CreateOptions) (Contents, error)

var ErrChain error
var ErrDamaged error
var ErrNewer error
var ErrNotBackup error
var ErrOccupied error
var ErrTruncated error

const Format = 1

func Open(ctx context.Context, path string) (*File, error)
func OpenStream(ctx context.Context, name string, r io.Reader) (*File, error)
func Restore(ctx context.Context, cl *client.Client, sources []Source, progress Progress) ([]Restored, error)

type Rows = iter.Seq2[api.Change, error]

type Chain []*File

func (Chain) Check() error
func (Chain) Sources(names []string) ([]Source, error)
func (Chain) Close()

type Contents struct {
	Header
	Tables []Table
	SHA256 string
	Size   int64
}

type CreateOptions struct {
	Tables   []string
	Since    Chain
	Rate     int64
	SpoolDir string
	Progress Progress
}

type File struct {
	Contents
	Name string
}

func (*File) Close()

type Header struct {
	Format    int
	Cluster   string
	ClusterID api.ClusterID
	Created   time.Time
	Base      string
}

type Progress func(table string, rows int64)

type Source struct {
	Name     string
	Replicas int
	Rows     Rows
}

type Restored struct {
	Table   string
	Written int64
	Present int64
}

type Table struct {
	TableHeader
	Rows    int64
	Deleted int64
	Bytes   int64
}

type TableHeader struct {
	Name        string
	Replicas    int
	Position    api.Position
	Node        string
	Time        time.Time
	Incremental bool
}
