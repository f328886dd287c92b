package sdk

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// ErrNotInCluster means that the program does not run in a pod.
var ErrNotInCluster = errors.New("not in a pod: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")

const serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// InClusterCredential returns the credential of the pod's ServiceAccount, for [DialCluster]. The
// client follows rotations of the token and of the cluster CA. Outside a pod, the error is
// [ErrNotInCluster].
func InClusterCredential() (*Credential, error) { return serviceAccountCredential(serviceAccountDir) }

func serviceAccountCredential(dir string) (*Credential, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, ErrNotInCluster
	}
	tokenFile, caFile := filepath.Join(dir, "token"), filepath.Join(dir, "ca.crt")
	_, tokenErr := readToken(tokenFile)
	_, caErr := readCA(caFile)
	namespace, namespaceErr := os.ReadFile(filepath.Join(dir, "namespace"))
	if err := cmp.Or(tokenErr, caErr, namespaceErr); err != nil {
		return nil, fmt.Errorf("credential of the pod's ServiceAccount: %w; set automountServiceAccountToken to true", err)
	}
	return &Credential{
		Servers:   []string{net.JoinHostPort(host, port)},
		TokenFile: tokenFile,
		Namespace: strings.TrimSpace(string(namespace)),
		TLS: &tls.Config{
			MinVersion: tls.VersionTLS13,
			ServerName: host,
			// RootCAs cannot change, so VerifyConnection takes the place of the built-in verification.
			InsecureSkipVerify: true,
			VerifyConnection:   func(s tls.ConnectionState) error { return verifyServer(s.PeerCertificates, host, caFile) },
		},
	}, nil
}

// verifyServer checks a server's certificate chain against the current contents of caFile.
func verifyServer(chain []*x509.Certificate, host, caFile string) error {
	roots, err := readCA(caFile)
	if err != nil {
		return err
	}
	options := x509.VerifyOptions{DNSName: host, Roots: roots, Intermediates: x509.NewCertPool()}
	leaf, intermediates := chain[0], chain[1:]
	for _, certificate := range intermediates {
		options.Intermediates.AddCert(certificate)
	}
	_, err = leaf.Verify(options)
	return err
}

func readCA(file string) (*x509.CertPool, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("%s is not a certificate", file)
	}
	return roots, nil
}
