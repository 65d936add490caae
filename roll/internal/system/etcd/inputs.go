package etcd

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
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
	quota      int64
	showsQuota bool
	// authorities has the subjects of those that the port for clients trusts. It is empty if they are unknown.
	authorities []string
}

// PendingChanges implements system.InputSource.
func (c *cluster) PendingChanges(ctx context.Context, node inputs.Node) pending.Look {
	if _, err := node.Machine.Unit(); err != nil {
		return inputs.Unread(err)
	}

	values := c.recipe.Node(node.ID).Values

	// Without these answers, only the files are compared.
	var running runningConfig
	if parseURL(values["url"]).Scheme == "https" {
		running.authorities, _ = c.queries.trustedAuthorities(ctx, values["url"])
	}
	metrics, _ := c.queries.page(ctx, metricsURL(values))
	running.quota, running.showsQuota = quotaIn(metrics)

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
	quota, err := strconv.ParseInt(file.Settings[quotaKey], 10, 64)
	if err == nil && quota > 0 && r.showsQuota {
		file.Compare(quotaKey, quota == r.quota)
	}
	return file
}

func (r *runningConfig) describeClientTrust(files *inputs.Files, path string) inputs.Input {
	var certificates, subjects []string
	for block, rest := pem.Decode([]byte(files.Text(path))); block != nil; block, rest = pem.Decode(rest) {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, string(certificate.Raw))
			subjects = append(subjects, subjectName(certificate.RawSubject))
		}
	}
	slices.Sort(certificates)
	slices.Sort(subjects)
	trusted := slices.Compact(slices.Sorted(slices.Values(r.authorities)))

	// Equal subjects prove nothing, because a new authority may have the name of the former one.
	file := inputs.Input{Path: path, Settings: map[string]string{inputs.Unnamed: strings.Join(certificates, "")}}
	if len(trusted) > 0 && !slices.Equal(slices.Compact(subjects), trusted) {
		file.Compare(inputs.Unnamed, false)
	}
	return file
}
