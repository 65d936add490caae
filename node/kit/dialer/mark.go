package dialer

import (
	"crypto/tls"
	"slices"
)

// LosesNoRequestMark is an ALPN protocol that some of tidal's clients offer, and that no node selects. It says that no
// request fails if the client gives this connection up, for example because it turns to another node. A node that finds
// the connection abandoned after a restart then counts no refusal.
const LosesNoRequestMark = "tidal-loses-no-request"

// MarkAsLosingNoRequest returns a copy of the configuration that offers LosesNoRequestMark. It returns nil for nil.
func MarkAsLosingNoRequest(config *tls.Config) *tls.Config {
	if config == nil || slices.Contains(config.NextProtos, LosesNoRequestMark) {
		return config
	}

	// A server refuses a list of protocols that has none of its own.
	protocols := slices.Clone(config.NextProtos)
	if len(protocols) == 0 {
		protocols = []string{"http/1.1"}
	}

	marked := config.Clone()
	marked.NextProtos = append(protocols, LosesNoRequestMark) //nolint:gocritic // protocols is a copy.
	return marked
}
