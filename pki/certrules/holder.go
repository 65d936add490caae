package certrules

import "strings"

// Holder returns the name by which commands know the holder of an identity: a client's name, or node/ID. Any other text
// is returned as it is.
func Holder(identity string) string {
	path, ok := strings.CutPrefix(identity, "spiffe://")
	parts := strings.Split(path, "/")
	switch {
	case ok && len(parts) == 3 && parts[1] == "node":
		return "node/" + parts[2]
	case ok && len(parts) == 4 && parts[1] == "role":
		return parts[3]
	}
	return identity
}

// RenewalName returns the argument of `tidal certs renew` for a node or a client. A client that is called ca keeps its
// kind, because ca alone means the intermediate authority.
func RenewalName(kind, name string) string {
	if kind == "client" && name != "ca" {
		return name
	}
	return kind + "/" + name
}
