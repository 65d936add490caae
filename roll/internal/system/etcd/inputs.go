package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/inputs"
	"tidal/roll/pending"
)

// This file describes what a member reads when it starts. It leaves out its certificates, keys and lists of revocations,
// because etcd reads those for each connection.

// runningConfig holds the little that a member tells about a configuration file.
type runningConfig struct {
	// quota is 0 if it is unknown.
	quota float64
	// authorities has the sorted subjects of those that the port for clients trusts. It is empty if they are unknown.
	authorities []string
}

// PendingChanges implements system.InputSource.
func (c *cluster) PendingChanges(ctx context.Context, node inputs.Node) pending.Look {
	if _, err := node.Machine.Unit(); err != nil {
		return inputs.Unread(err)
	}

	values := c.recipe.Node(node.ID).Values
	running := runningConfig{authorities: c.trustedAuthorities(ctx, values)}
	metrics, _ := c.queries.page(ctx, httpURL(values, "metrics")) // Without it, only the files are compared.
	if found := regexp.MustCompile(`(?m)^etcd_server_quota_backend_bytes (\S+)$`).FindStringSubmatch(metrics); found != nil {
		running.quota, _ = strconv.ParseFloat(found[1], 64)
	}

	return node.LookAtMain(ctx, inputs.Program{VariablePrefix: variablePrefix, NameOfVariable: flagOfVariable, Describe: running.describe})
}

const variablePrefix = "ETCD_"

func flagOfVariable(variable string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(variable, variablePrefix)), "_", "-")
}

func (r *runningConfig) describe(files *inputs.Files) []inputs.Input {
	valueOf := func(flag string) string {
		variable := variablePrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
		return cmp.Or(inputs.FlagValue(files.Command, flag), files.Process().Variables[variable])
	}
	clientTrust := valueOf("trusted-ca-file")
	peerTrust := valueOf("peer-trusted-ca-file")

	// With a file, etcd ignores all other flags and variables.
	var found []inputs.Input
	if name := valueOf("config-file"); name != "" {
		file := r.describeConfigFile(files, files.Resolve(name))
		clientTrust = file.Settings["client-transport-security.trusted-ca-file"]
		peerTrust = file.Settings["peer-transport-security.trusted-ca-file"]
		found = append(found, file)
	}

	if clientTrust != "" {
		found = append(found, r.describeClientTrust(files, files.Resolve(clientTrust)))
	}
	if peerTrust != "" {
		found = append(found, inputs.Input{Path: files.Resolve(peerTrust)})
	}
	return found
}

func (r *runningConfig) describeConfigFile(files *inputs.Files, path string) inputs.Input {
	const quotaKey = "quota-backend-bytes"
	file := inputs.Input{Path: path, Settings: inputs.ParseYAML(files.Text(path)), IsRequired: true}

	// A quota that is too low stops the writes of all members, so the first restart would be too late to find it.
	quota, err := strconv.ParseFloat(file.Settings[quotaKey], 64)
	if err == nil && quota > 0 && r.quota > 0 {
		file.Compare(quotaKey, quota == r.quota)
	}
	return file
}

func (r *runningConfig) describeClientTrust(files *inputs.Files, path string) inputs.Input {
	var certificates, subjects []string
	for block, rest := pem.Decode([]byte(files.Text(path))); block != nil; block, rest = pem.Decode(rest) {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, string(certificate.Raw))
			subjects = append(subjects, string(certificate.RawSubject))
		}
	}
	slices.Sort(certificates)
	slices.Sort(subjects)

	// Equal subjects prove nothing, because a new authority may have the name of the former one.
	file := inputs.Input{Path: path, Settings: map[string]string{inputs.Unnamed: strings.Join(certificates, "")}}
	if len(r.authorities) > 0 && !slices.Equal(slices.Compact(subjects), r.authorities) {
		file.Compare(inputs.Unnamed, false)
	}
	return file
}

// trustedAuthorities returns the subjects that a member names when it asks a client for its certificate.
func (c *cluster) trustedAuthorities(ctx context.Context, values map[string]string) []string {
	address := parseURL(values["url"])
	if address.Scheme != "https" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	var subjects []string
	config := &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // The handshake ends before anything is sent.
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			for _, subject := range request.AcceptableCAs {
				subjects = append(subjects, string(subject))
			}
			return nil, errors.New("the authorities are known")
		},
	}
	if connection, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address.Host); err == nil {
		_ = connection.Close() // The member has asked for no certificate.
	}

	slices.Sort(subjects)
	return slices.Compact(subjects)
}
