// Package consul tests docs/operate/consul.md with real agents, and a Consul with ACLs and TLS.
// test/component/member covers redundant Consul servers, large clusters and the Enterprise variables.
package consul
