package recipe

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"tidal/roll"
	"tidal/roll/remote"
)

// installOutputKept leaves room for a system's bundle of authorities, which has about 200 KiB.
const installOutputKept = 8 << 20

// RunInstall starts a shell with the command tls.install, passes script to it on stdin, and returns
// the output. id is that of a node or of a Certificate.
func (c *Cluster) RunInstall(ctx context.Context, id, script string) (string, error) {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return "", err
	}

	command := certificate.install
	command.input = script
	command.stdoutKept = installOutputKept
	return c.runTLSCommand(ctx, certificate, "install", command, c.Config.limit)
}

// RunSign passes a signing request to the command tls.sign of the Certificate with that id, and returns
// the output.
func (c *Cluster) RunSign(ctx context.Context, id, request string) (string, error) {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return "", err
	}

	command := certificate.sign
	command.input = request
	return c.runTLSCommand(ctx, certificate, "sign", command, c.Config.signLimit)
}

func (c *Config) hasBuiltInReload() bool {
	return c.profile != nil && c.profile.ReloadCertificates != nil
}

// RunReload runs the command tls.reload, or else the reload of the profile. id is that of a node or of
// a Certificate.
func (c *Cluster) RunReload(ctx context.Context, id string) error {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return err
	}

	if certificate.reload.empty() && certificate.CanReload {
		if err = c.Config.profile.ReloadCertificates(ctx, c.profileRecipe(), certificate.Node); err != nil {
			return fmt.Errorf("the reload failed for %s: %w", certificate, c.profileError(err))
		}
		return nil
	}

	_, err = c.runTLSCommand(ctx, certificate, "reload", certificate.reload, c.Config.limit)
	return err
}

func (c *Cluster) runTLSCommand(ctx context.Context, certificate Certificate, key string, command Template, limit time.Duration) (string, error) {
	if command.empty() {
		return "", fmt.Errorf("the recipe of cluster %s has no tls.%s", c.Config.Name, key)
	}

	out, err := c.run(ctx, command, certificate.vars, limit, "TIDAL_NODE="+certificate.vars["node"])
	failed, hasFailed := errors.AsType[*remote.CommandError](err)
	if !hasFailed {
		return out, err
	}

	cause := failed.Exit()
	if key == "sign" { // Signers such as openssl name the cause first, and end with a trace of their library.
		cause = strings.TrimSuffix(failed.Err.Error()+": "+strings.TrimSpace(failed.Output), ": ")
		cause = regexp.MustCompile(`(?s)-----BEGIN .*?(-----END [^-]*-----|$)`).ReplaceAllString(cause, "…")
	}
	return "", fmt.Errorf("tls.%s failed for %s: %s", key, certificate, shortened(withoutPEM(cause, command.input)))
}

// withoutPEM finds the lines of base64 in script, and removes them from text. This keeps the
// private key out of error messages, because a shell that traces its script prints the key too.
func withoutPEM(text, script string) string {
	for _, line := range regexp.MustCompile(`(?m)^[A-Za-z0-9+/=]{16,}`).FindAllString(script, -1) {
		text = strings.ReplaceAll(text, line, "…")
	}
	return text
}

// Probe runs the probes of a single node.
func (c *Cluster) Probe(ctx context.Context, node string) roll.Node {
	m, err := c.Config.member(node)
	if err != nil {
		return roll.Node{ID: node, Silent: err.Error()}
	}
	return c.lookAtNode(ctx, m).node
}
