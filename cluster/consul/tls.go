package consul

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"

	"github.com/hashicorp/consul/api"
)

// tls builds the TLS configuration from the current contents of the files.
func (c Config) tls() (*tls.Config, error) {
	// Consul's DefaultConfig reads the environment, where CONSUL_HTTP_SSL_VERIFY=false turns verification off.
	options := api.TLSConfig{Address: c.ServerName, InsecureSkipVerify: api.DefaultConfig().TLSConfig.InsecureSkipVerify}
	if c.CA != "" {
		info, err := os.Stat(c.CA)
		if err != nil {
			return nil, fmt.Errorf("read the Consul CA (--consul-ca): %w", err)
		}
		if info.IsDir() {
			options.CAPath = c.CA
		} else {
			options.CAFile = c.CA
		}
	}
	config, err := api.SetupTLSConfig(&options)
	if err != nil {
		return nil, fmt.Errorf("invalid Consul CA (--consul-ca) %s: %w", c.CA, err)
	}
	if c.Cert != "" {
		own, err := tls.LoadX509KeyPair(c.Cert, c.Key)
		if err != nil {
			return nil, fmt.Errorf("load the Consul client certificate (--consul-cert %s, --consul-key %s): %w", c.Cert, c.Key, err)
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config, nil
}

func (c Config) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	config, err := c.tls()
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, network, address)
}
