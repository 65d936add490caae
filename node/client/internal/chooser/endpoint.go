package chooser

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
)

// portOK reports whether port is valid in a URL; "" is the scheme's default.
func portOK(port string) bool {
	n, err := strconv.ParseUint(port, 10, 16)
	return port == "" || (err == nil && n > 0)
}

// CheckEndpoint returns the URL of a node in the form SCHEME://HOST:PORT, or says what is wrong
// with it.
func CheckEndpoint(text string) (string, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return "", markMissingScheme(text, fmt.Errorf("endpoint %q is not a URL: want https://HOST:PORT", text))
	case u.Scheme != "https" && u.Scheme != "http", u.Hostname() == "", !portOK(u.Port()):
		return "", markMissingScheme(text, fmt.Errorf("endpoint %q: want https://HOST:PORT", text))
	case strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil:
		return "", fmt.Errorf("endpoint %q: want no more than https://HOST:PORT", text)
	}
	return u.Scheme + "://" + u.Host, nil
}

// markMissingScheme adds dialer.ErrNoScheme to the refusal of an endpoint that looks like HOST or HOST:PORT.
func markMissingScheme(endpoint string, refusal error) error {
	if endpoint == "" || strings.ContainsAny(endpoint, `"/`) {
		return refusal
	}
	return fault.Mark(refusal, dialer.ErrNoScheme)
}

// usable returns those addresses that are valid and have the same URL scheme as the first endpoint,
// so that a stored or advertised address can never turn TLS off.
func (ch *Chooser) usable(addresses []string) []string {
	scheme, _, _ := strings.Cut(ch.o.Endpoints[0], ":")
	var out []string
	for _, m := range addresses {
		if address, err := CheckEndpoint(m); err == nil && strings.HasPrefix(address, scheme+":") {
			out = append(out, address)
		}
	}
	return out
}
