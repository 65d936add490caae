package config

import ()

const Auto = "auto"

func Default() Config

const DefaultPort = 8433

func HostPort(address string) string
func Keys() []Key
func Load(s Sources) (Effective, error)

const MaxMembers = 5
const MinMembers = 1

func Nearest(name string, known []string) string
func ParseSize(text string) (int64, error)

type Cluster struct {
	Name    string
	Join    []string
	Members map[string]string
}

type Config struct {
	Node    Node
	Disk    Disk
	Cluster Cluster
	TLS     TLS
}

func (Config) Plaintext() bool
func (Config) Scheme() string
func (Config) Validate() error

type Disk struct {
	Ballast string
	Reserve string
}

func (Disk) Sizes(total int64) (ballast int64, reserve int64)

type Effective struct {
	Config Config
	Origin map[string]string
}

type Key struct {
	_    [0]func()
	Name string
	Form string
	Doc  string
}

func (Key) Env() string
func (Key) Flag() string
func (Key) Value(c Config) string

type KeyError struct {
	Key  string
	Text string
	Hint string
}

func (*KeyError) Error() string

type Sources struct {
	File   string
	Env    func(name string) (string, bool)
	Flag   func(name string) (string, bool)
	Single bool
}

type Node struct {
	ID        string
	Data      string
	Listen    string
	Advertise string
	Zone      string
}

type TLS struct {
	CA   string
	Cert string
	Key  string
}
