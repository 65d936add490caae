package systems

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// These values of a recipe name what stands between the applications and the nodes.
const (
	ValueClientAddress = "client_address"
	ValuePoolers       = "poolers"
)

// PgBouncerPort is the default port of PgBouncer.
const PgBouncerPort = "6432"

// Address is a host with a port.
type Address struct{ Host, Port string }

// String returns the form HOST:PORT.
func (a Address) String() string { return net.JoinHostPort(a.Host, a.Port) }

// ParseAddress reads HOST:PORT, or a HOST alone if there is a default port. An IPv6 address stands in brackets. The host
// is safe in a command.
func ParseAddress(text, defaultPort string) (Address, error) {
	text = strings.TrimSpace(text)
	invalid := fmt.Errorf("has %q: want HOST:PORT, such as db.example.com:6432", text)

	parsed, err := url.Parse("//" + text)
	if err != nil || parsed.Host != text {
		return Address{}, invalid
	}

	address := Address{Host: parsed.Hostname(), Port: cmp.Or(parsed.Port(), defaultPort)}
	port, err := strconv.ParseUint(address.Port, 10, 16)
	isName := regexp.MustCompile(`^\w[\w.-]{0,252}$`).MatchString(address.Host)
	isIPv6 := strings.HasPrefix(text, "[") && net.ParseIP(address.Host) != nil
	if err != nil || port == 0 || (!isName && !isIPv6) {
		return Address{}, invalid
	}

	address.Port = strconv.FormatUint(port, 10) // A shell would take a leading zero for an octal number.
	return address, nil
}

// ParsePoolers reads the value ValuePoolers, whose addresses are separated by commas, semicolons or spaces.
func ParsePoolers(text string) ([]Address, error) {
	var poolers []Address
	for word := range strings.FieldsSeq(strings.NewReplacer(",", " ", ";", " ").Replace(text)) {
		address, err := ParseAddress(word, PgBouncerPort)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(poolers, func(other Address) bool { return strings.EqualFold(other.String(), address.String()) }) {
			return nil, fmt.Errorf("has %s twice", address)
		}
		poolers = append(poolers, address)
	}
	return poolers, nil
}
