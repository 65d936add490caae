package recipe

import "cmp"

// TLSSettings are the keys that describe a node's certificates.
type TLSSettings struct {
	// Served lists the addresses at which a node serves a certificate, as HOST:PORT. The prefixes
	// postgres:// and nats:// select protocols that begin without TLS.
	Served []string `json:",omitempty" toml:"served"`

	// Install is a command that starts a shell on the node. The shell reads a script from stdin.
	Install any `json:",omitempty" toml:"install"`
	// Dir is the folder on the node in which the paths in CertFiles, KeyFiles and CAFiles begin, unless they are absolute.
	Dir       string   `json:",omitempty" toml:"dir"`
	CertFiles []string `json:",omitempty" toml:"cert_files"`
	KeyFiles  []string `json:",omitempty" toml:"key_files"`
	CAFiles   []string `json:",omitempty" toml:"ca_files"`
	// Owner is the USER or USER:GROUP of all files, and Mode the octal mode of the private key.
	Owner string `json:",omitempty" toml:"owner"`
	Mode  string `json:",omitempty" toml:"mode"`

	// Reload is a command that makes the node read its files. Without one, the node is restarted.
	Reload any `json:",omitempty" toml:"reload"`
	// ReloadLimit is the time that the node may take, after Reload, to serve its new certificate.
	ReloadLimit string `json:",omitempty" toml:"reload_limit"`
	// RestartForTrust is set if the system reads its trusted authorities only when it starts.
	RestartForTrust bool `json:",omitempty" toml:"restart_for_trust"`

	// Sign is a command that reads a signing request from stdin, and prints the certificate with its
	// chain. With it, the files in CAFiles are only read, and Owner and Mode default to the present ones.
	Sign any `json:",omitempty" toml:"sign"`
	// SignLimit is the timeout of Sign.
	SignLimit string `json:",omitempty" toml:"sign_limit"`
	// KeepKey has Sign renew a certificate for its present key. The files in KeyFiles are then only read.
	KeepKey *bool `json:",omitempty" toml:"keep_key"`
	// Certificates has the further certificates of each node by their names, such as etcd's for its peers.
	Certificates map[string]CertificateSettings `json:",omitempty" toml:"certificates"`
	// Clients has the clients whose certificates tidal delivers too, by their names.
	Clients map[string]CertificateSettings `json:",omitempty" toml:"clients"`
}

// CertificateSettings are the keys of a node's further certificate, or of a client's. Those that
// TLSSettings has too mean the same there.
type CertificateSettings struct {
	// Hosts lists the machines of a client. Each is a host name or the id of a node.
	Hosts     []string `toml:"hosts"`
	Served    []string `toml:"served"`
	Install   any      `toml:"install"`
	Dir       string   `toml:"dir"`
	CertFiles []string `toml:"cert_files"`
	KeyFiles  []string `toml:"key_files"`
	CAFiles   []string `toml:"ca_files"`
	Owner     string   `toml:"owner"`
	Mode      string   `toml:"mode"`
	Reload    any      `toml:"reload"`
	Sign      any      `toml:"sign"`
	KeepKey   *bool    `json:",omitempty" toml:"keep_key"`
}

// mainCertificate returns the keys of the table tls itself, with their defaults.
func (s *TLSSettings) mainCertificate() CertificateSettings {
	main := CertificateSettings{
		Install:   s.Install,
		Dir:       s.Dir,
		CertFiles: s.CertFiles,
		KeyFiles:  s.KeyFiles,
		CAFiles:   s.CAFiles,
		Owner:     s.Owner,
		Mode:      s.Mode,
		Reload:    s.Reload,
		Sign:      s.Sign,
		KeepKey:   s.KeepKey,
	}
	if len(main.CertFiles) == 0 {
		main.CertFiles = []string{"tls.crt"}
	}
	if len(main.KeyFiles) == 0 {
		main.KeyFiles = []string{"tls.key"}
	}

	// A server that asks for no client certificates may have no file of authorities.
	mayLackAuthorities := s.Sign != nil && s.CAFiles != nil
	if len(main.CAFiles) == 0 && !mayLackAuthorities {
		main.CAFiles = []string{"bundle.crt"}
	}
	if s.Sign == nil {
		main.Mode = cmp.Or(main.Mode, "0600")
	}
	return main
}

// inheritAsClient fills in the keys that do not depend on the program which reads the files.
func (s CertificateSettings) inheritAsClient(main CertificateSettings) CertificateSettings {
	s.Dir = cmp.Or(s.Dir, main.Dir)
	s.KeepKey = cmp.Or(s.KeepKey, main.KeepKey)
	if s.Install == nil {
		s.Install = main.Install
	}
	if s.Sign == nil {
		s.Sign = main.Sign
	}
	return s
}

// inheritAsNode fills in all keys that two certificates of one program can share.
func (s CertificateSettings) inheritAsNode(main CertificateSettings) CertificateSettings {
	s = s.inheritAsClient(main)
	s.Owner = cmp.Or(s.Owner, main.Owner)
	s.Mode = cmp.Or(s.Mode, main.Mode)
	if s.CAFiles == nil {
		s.CAFiles = main.CAFiles
	}
	if s.Reload == nil {
		s.Reload = main.Reload
	}
	return s
}
