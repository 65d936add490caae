package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// checkClientKeepsIdentity refuses a certificate of tidal's authority that would change who the client is.
func (c *comparison) checkClientKeepsIdentity() error {
	present := c.installed.leaf().Subject.CommonName
	issued := c.want.chain[0].Subject.CommonName
	isMove := c.folder.isForeign(c.installed.chains[0])

	switch {
	case issued == present || issued == "":
		return nil
	case present == "":
		return refusef(c.folder.issueCommand(c.holder)+" --no-common-name --overwrite",
			"%s has a certificate without a common name, as etcd's gateway demands, and its new one has %q", c, issued)
	case !isMove:
		return refusef("name the table below tls.clients after the client whose certificate those files hold",
			"%s has the certificate of %q, and would get that of %q", c, present, issued)
	}
	return nil
}

// checkNodesAdmit tries a client's new certificate at the nodes. Their files do not show everything,
// because a node may admit only certain names, or may have read its authorities long ago.
func (c *comparison) checkNodesAdmit(ctx context.Context, all []*comparison) error {
	if c.want.chain == nil {
		return nil
	}
	pair, err := c.wantedPair(ctx)
	if errors.Is(err, errUnusableKey) {
		return nil
	}
	if err != nil {
		return err
	}

	// The recipe does not say which of a node's ports the client uses, so one is enough.
	for _, node := range all {
		isAdmitted := slices.ContainsFunc(node.endpoints, func(e endpoint) bool {
			result, silence := shakeHands(ctx, e.address, pair)
			return silence == nil && result.Refusal == nil
		})
		servesClients := node.Name == "" && node.silence == nil
		if servesClients && !isAdmitted {
			return refusef("nothing was copied; the node's log may show the cause", "%s does not admit the new certificate of %s", node, c)
		}
	}
	return nil
}

// deliverToClients returns the failures. After a client has failed on one machine, its other machines keep their files.
func (s *System) deliverToClients(ctx context.Context, clients []*comparison) []error {
	var failures []error
	hasFailed := map[string]bool{}
	for _, client := range clients {
		if hasFailed[client.Name] {
			continue
		}

		if err := client.installAndReload(ctx); err != nil {
			hasFailed[client.Name] = true
			failures = append(failures, err)
			continue
		}
		s.Notef("%s has its new files in %s", client, client.Dir)
		if err := client.folder.unstage(client.inspection); err != nil {
			failures = append(failures, err)
		}
	}
	return failures
}

func (c *comparison) installAndReload(ctx context.Context) error {
	if err := c.install(ctx, c.want); err != nil {
		return err
	}

	// From here on, an interrupt must not leave the client between its two sets of files.
	ctx = context.WithoutCancel(ctx)
	failure := c.reload(ctx)
	if failure == nil {
		return c.confirm(ctx)
	}

	if c.hasNoWayBack() {
		return fmt.Errorf("%w; it keeps its new files, and the next renewal repeats the reload", failure)
	}
	if err := c.restore(ctx); err != nil {
		return fmt.Errorf("%w; its former files could not be put back: %w", failure, err)
	}
	if c.reload(ctx) != nil {
		return fmt.Errorf("%w; its former files are back, but the reload fails with them too", failure)
	}
	return fmt.Errorf("%w; its former files are back", failure)
}
