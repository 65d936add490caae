package recipe

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"time"
)

// clientCertificates returns the recipe's own certificate, if it has one.
func (c *Cluster) clientCertificates() []tls.Certificate {
	if c.HTTP == nil {
		return nil
	}
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok && transport.TLSClientConfig != nil {
		return transport.TLSClientConfig.Certificates
	}
	return nil
}

// blameExpiredClientCertificate explains a node's silence, if the recipe's own certificate has expired. The
// failure itself rarely shows that: a server that refuses the certificate may only break the connection.
func (c *Cluster) blameExpiredClientCertificate(failure error) error {
	own := c.clientCertificates()
	if len(own) == 0 || own[0].Leaf == nil || time.Now().Before(own[0].Leaf.NotAfter) {
		return failure
	}
	return fmt.Errorf("the recipe's client certificate has expired, so the node may well be serving others: %s was valid until %s (%s)",
		c.getenv("TIDAL_ROLL_CERT"), own[0].Leaf.NotAfter.Format(time.RFC3339), failure.Error())
}
