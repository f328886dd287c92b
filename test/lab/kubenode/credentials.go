package kubenode

import (
	"crypto/rand"
	"fmt"
	"net"
	"strings"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/internal/must"
)

// writeCredentials writes the serving certificate with its CA, the key for ServiceAccount tokens, and a kubeconfig
// with a static token for each client.
func (n *Node) writeCredentials() {
	address := n.Host.Addr.String()
	chain, key, err := cert.GenerateSelfSignedCertKey(address, []net.IP{net.ParseIP(apiServiceIP)}, []string{"kubernetes.default.svc"})
	must.Succeed(n.t, err)
	n.writeFile("serving.crt", string(chain))
	n.writeFile("serving.key", string(key))
	key, err = keyutil.MakeEllipticPrivateKeyPEM()
	must.Succeed(n.t, err)
	n.writeFile("accounts.key", string(key))

	var tokens strings.Builder
	for _, c := range []struct{ name, user, group string }{
		{"admin", "admin", "system:masters"},
		{"kubelet", "system:node:" + n.Host.Name, "system:nodes"},
		{"kube-controller-manager", "system:kube-controller-manager", "system:authenticated"},
		{"kube-scheduler", "system:kube-scheduler", "system:authenticated"},
		{"kube-proxy", "system:kube-proxy", "system:authenticated"},
	} {
		token := rand.Text()
		fmt.Fprintf(&tokens, "%s,%s,%s,%s\n", token, c.user, c.name, c.group)
		must.Succeed(n.t, clientcmd.WriteToFile(clientcmdapi.Config{
			Clusters:       map[string]*clientcmdapi.Cluster{"lab": {Server: "https://" + address + ":6443", CertificateAuthorityData: chain}},
			AuthInfos:      map[string]*clientcmdapi.AuthInfo{c.name: {Token: token}},
			Contexts:       map[string]*clientcmdapi.Context{"lab": {Cluster: "lab", AuthInfo: c.name}},
			CurrentContext: "lab",
		}, n.path(c.name+".conf")))
	}
	n.writeFile("tokens.csv", tokens.String())
}
