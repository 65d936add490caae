package server

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// screenWebPages returns an error for a request that a web page could have sent. A server without TLS asks for no
// certificate, so nothing else keeps out a browser on its machine. Browsers name the page that sends a request, and a page
// whose domain is made to point at this machine cannot hide that domain.
func screenWebPages(r *http.Request) error {
	switch {
	case len(r.Header["Origin"]) > 0 || len(r.Header["Sec-Fetch-Site"]) > 0:
		return &api.Error{
			Code: api.CodeForbidden, Message: "without TLS, tidal serves no browser",
			Hint: "send the request without the headers Origin and Sec-Fetch-Site",
		}
	case isOverTCP(r) && !namesLoopback(r):
		return &api.Error{
			Code: api.CodeForbidden, Message: "without TLS, tidal does not serve the host " + clip.Input(r.Host) + ", which a web page could have",
			Hint: "call it as localhost or by its address",
		}
	}
	return nil
}

// isOverTCP is false for a Unix socket and for the pipe of a recovery, which no browser reaches.
func isOverTCP(r *http.Request) bool {
	nc, isKnown := r.Context().Value(connKey{}).(net.Conn)
	return !isKnown || nc.LocalAddr().Network() == "tcp"
}

func namesLoopback(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && ip.Unmap().IsLoopback())
}
