package valkey

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"

	"github.com/gomodule/redigo/redis"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file uses a node as the applications do. The facts about users compare their rights.

// UseAsApplications implements system.Inspectable.
func (c *cluster) UseAsApplications(ctx context.Context, id string) facts.Set {
	var set facts.Set
	for _, login := range c.recipe.Logins() {
		mayRead, err := c.tryLogin(ctx, c.recipe.Node(id), login)
		set.AddAttempt(system.KindLogins, login.FactName(), err)
		if err != nil {
			continue
		}

		if !mayRead {
			err = errors.New("it is denied")
		}
		set.AddAttempt(system.KindLogins, "the right of "+login.Name()+" to read any key", err)
	}
	return set
}

// tryLogin logs in, and reads a key that does not exist. Valkey checks the rights before it redirects a client.
func (c *cluster) tryLogin(ctx context.Context, listed system.Node, login system.Login) (mayRead bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	ofApplication, err := c.clientWithCertificateOf(login)
	if err != nil {
		return false, err
	}
	stream, err := ofApplication.dial(ctx, net.JoinHostPort(listed.Values["host"], listed.Values["port"]), listed)
	if err != nil {
		return false, explain(ctx, err)
	}
	connection := redis.NewConn(stream, 0, 0)
	defer func() { _ = connection.Close() }() // Every command has had its answer by then.

	if login.User != "" {
		_, err = send(ctx, connection, "AUTH", login.User, login.Password)
	}
	if err == nil {
		_, err = send(ctx, connection, "GET", "tidal-login")
	}

	switch {
	case err == nil, isRefusal(err, "MOVED"), isRefusal(err, "ASK"):
		return true, nil
	case isRefusal(err, "NOPERM"):
		return false, nil
	case isRefusal(err, ""):
		return false, err // explain would give advice about tidal's own login.
	}
	return false, explain(ctx, err)
}

func (c *cluster) clientWithCertificateOf(login system.Login) (*client, error) {
	recipe := c.recipe
	if login.Cert == "" {
		return &client{recipe: recipe}, nil
	}

	certificate, err := tls.LoadX509KeyPair(login.Cert, login.Key)
	if err != nil {
		return nil, err
	}

	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if transport, isPlain := recipe.HTTP.Transport.(*http.Transport); isPlain && transport.TLSClientConfig != nil {
		config = transport.TLSClientConfig.Clone()
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }

	recipe.HTTP = &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	return &client{recipe: recipe}, nil
}
