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
