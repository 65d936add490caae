package certs

// A command reads its flags from its options struct. These flags are also needed by name, to ask
// whether they were given, or because a helper reads them for several commands.
const (
	flagCertTTL       = "cert-ttl"
	flagClient        = "client"
	flagClientsReady  = "clients-ready"
	flagClusterDomain = "cluster-domain"
	flagDir           = "dir"
	flagForce         = "force"
	flagName          = "name"
	flagNamespace     = "namespace"
	flagNode          = "node"
	flagNodes         = "nodes"
	flagPasswordFile  = "password-file"
	flagReason        = "reason"
	flagSerialOnly    = "serial-only"
	flagServer        = "server"
	flagService       = "service"
	flagSoak          = "soak"
	flagTTL           = "ttl"
	flagWildcard      = "wildcard"
	flagYes           = "yes"
)

// These names must match those in shell.ConnectFlags and shell.TimeoutFlag.
const (
	flagCA       = "ca"
	flagCert     = "cert"
	flagCluster  = "cluster"
	flagEndpoint = "endpoint"
	flagKey      = "key"
	flagTimeout  = "timeout"
)
