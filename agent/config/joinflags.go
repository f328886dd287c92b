package config

// JoinFlags returns the arguments of "troupe up" with which another node uses the same Consul as
// this one; none without Consul. They name the files of the token and the key, and hold no secret.
func (c *Config) JoinFlags() (args []string) {
	if c.Consul == "" {
		return nil
	}
	for _, f := range []struct{ flag, value string }{
		{"--cluster", c.Cluster},
		{"--consul", c.Consul},
		{"--consul-token", c.ConsulToken},
		{"--consul-ca", c.ConsulCA},
		{"--consul-cert", c.ConsulCert},
		{"--consul-key", c.ConsulKey},
		{"--consul-server-name", c.ConsulServerName},
	} {
		if f.value != "" {
			args = append(args, f.flag, f.value)
		}
	}
	return args
}
