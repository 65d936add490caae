package serverconfig

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
)

// Section is a part of Patroni's settings, which are a tree of texts, numbers and lists.
type Section = map[string]any

// Patroni is a node of Patroni with its PostgreSQL. Each address is HOST:PORT.
type Patroni struct {
	Scope, Name string
	Home        string  // This folder gets the data directory and the password file.
	Programs    string  // This is the folder of initdb and postgres.
	Store       Section // This is the section etcd3.

	APIAddress string
	APITLS     harness.Files

	PostgresAddress string
	// PostgresTLS may lack the authority, if PostgreSQL checks no client's certificate.
	PostgresTLS harness.Files
	// SocketDir is the folder of PostgreSQL's Unix socket. If it is empty, there is none.
	SocketDir string
	// HostRules are the lines of pg_hba.conf. Without any, those of initdb stay.
	HostRules             []string
	Superuser, Replicator Section

	// Shared are the settings that the first node writes to the store, and InitdbOptions are further options of its initdb.
	Shared        Section
	InitdbOptions []Section

	// These are further settings in restapi, in postgresql, in its parameters, and at the top of the file. Each replaces a
	// setting of the same name.
	InAPI, InPostgres, InParameters, AtTop Section
}

// File returns the text of the node's configuration file. It is JSON without spaces, which Patroni reads as YAML.
func (p Patroni) File(t *testing.T) string {
	t.Helper()

	initdbOptions := []any{"no-sync"}
	for _, option := range p.InitdbOptions {
		initdbOptions = append(initdbOptions, option)
	}

	settings := Section{
		"scope":      p.Scope,
		"name":       p.Name,
		"etcd3":      p.Store,
		"restapi":    p.apiSection(),
		"bootstrap":  Section{"dcs": p.Shared, "initdb": initdbOptions},
		"postgresql": p.postgresSection(),
	}
	maps.Copy(settings, p.AtTop)

	text, err := json.Marshal(settings)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (p Patroni) apiSection() Section {
	api := Section{"listen": p.APIAddress, "connect_address": p.APIAddress}
	if p.APITLS.Cert != "" {
		api["cafile"] = p.APITLS.CA
		api["certfile"] = p.APITLS.Cert
		api["keyfile"] = p.APITLS.Key
	}

	maps.Copy(api, p.InAPI)
	return api
}

func (p Patroni) postgresSection() Section {
	parameters := Section{"unix_socket_directories": p.SocketDir}
	if p.PostgresTLS.Cert != "" {
		parameters["ssl"] = "on"
		parameters["ssl_cert_file"] = p.PostgresTLS.Cert
		parameters["ssl_key_file"] = p.PostgresTLS.Key
	}
	if p.PostgresTLS.CA != "" {
		parameters["ssl_ca_file"] = p.PostgresTLS.CA
	}
	maps.Copy(parameters, p.InParameters)

	postgres := Section{
		"listen":          p.PostgresAddress,
		"connect_address": p.PostgresAddress,
		"data_dir":        filepath.Join(p.Home, "data"),
		"pgpass":          filepath.Join(p.Home, "pgpass"),
		"bin_dir":         p.Programs,
		"authentication":  Section{"superuser": p.Superuser, "replication": p.Replicator},
		"parameters":      parameters,
	}
	if len(p.HostRules) > 0 {
		postgres["pg_hba"] = p.HostRules
	}

	maps.Copy(postgres, p.InPostgres)
	return postgres
}
