package systems

// These are the names of the systems, as a recipe's key "profile" has them.
const (
	Etcd    = "etcd"
	NATS    = "nats"
	Patroni = "patroni"
	Valkey  = "valkey"
)

// Names returns the names of all systems, in alphabetical order.
func Names() []string { return []string{Etcd, NATS, Patroni, Valkey} }

// These are the default ports. They are texts, as all values of a recipe are.
const (
	EtcdClientPort = "2379"
	EtcdPeerPort   = "2380"

	NATSClientPort  = "4222"
	NATSRoutePort   = "6222"
	NATSMonitorPort = "8222"

	PatroniAPIPort = "8008"
	PostgresPort   = "5432"

	ValkeyClientPort = "6379"
)
