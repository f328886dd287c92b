package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// This file diagnoses and repairs a node's certificate directory without [Open], which fails on damaged files.

// Files is the condition of a [Store]'s directory, as [Inspect] finds it. A file that is
// missing has an error that wraps [os.ErrNotExist].
type Files struct {
	Key         error // the node's key; also set if the node's certificate is for another key
	Certificate error // the node's certificate, with the CA's certificate and cluster.json

	Issued   bool     // a node certificate exists, whether or not it is intact
	HasCAKey bool     // an encrypted CA key exists, whether or not it is intact
	Identity Identity // zero unless the node's certificate is intact
	Cluster  Cluster  // zero unless cluster.json is intact

	store *Store
	state *CAState // nil unless ca.crt is readable
}

// Inspect reads the files in dir and changes none.
func Inspect(dir string) *Files {
	s := &Store{dir: dir, now: time.Now}
	f := &Files{store: s, Issued: exists(s.path(certificateFile)), HasCAKey: exists(s.path(caKeyFile))}
	if err := s.readKey(); err != nil {
		f.Key = fmt.Errorf("%s: %w", s.path(keyFile), err)
	}
	state, stateErr := s.readState()
	nodeCert, _, certErr := s.readCertificate(certificateFile)
	cluster, clusterErr := s.readCluster()
	f.state, f.Cluster = state, cluster
	if stateErr == nil && certErr == nil {
		certErr = f.identify(nodeCert)
	}
	for _, err := range []error{stateErr, certErr, clusterErr} { // the last error is reported
		if err != nil {
			f.Certificate = fmt.Errorf("%s: %w", dir, err)
		}
	}
	return f
}

// identify verifies the node's certificate and compares it with the node's key.
func (f *Files) identify(own *x509.Certificate) error {
	t, err := newTrust(f.state)
	if err == nil {
		err = t.ca.CheckSignatureFrom(t.ca)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", caFile, err)
	}
	i, err := t.verifySignature([]*x509.Certificate{own}, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return fmt.Errorf("%s: %w", certificateFile, err)
	}
	f.Identity = i
	if f.Key == nil && i.Machine != f.store.machineID {
		f.Key = fmt.Errorf("%s is not the key that %s certifies", f.store.path(keyFile), certificateFile)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// KeyPath is the file of the node's key.
func (f *Files) KeyPath() string { return f.store.path(keyFile) }

// CAKeyPath is the file of the encrypted CA key.
func (f *Files) CAKeyPath() string { return f.store.path(caKeyFile) }

// Machine is the ID that follows from the node's key; "" if the key is unreadable.
func (f *Files) Machine() string { return f.store.machineID }

// CA decrypts the CA that signs. It is an error if the node has an intact certificate from another CA.
func (f *Files) CA(sealer *seal.Sealer) (*CA, error) {
	cas, _, err := f.store.readKeys(sealer)
	if err != nil {
		return nil, err
	}
	if f.Identity.Cluster == "" {
		return cas[0], nil // no intact certificate to compare with; the signer is stored first
	}
	if ca := findCA(cas, f.state.Signer); ca != nil {
		return ca, nil
	}
	return nil, fmt.Errorf("%s and %s belong to different clusters, or to different CA rotations", f.CAKeyPath(), caFile)
}

// Reissue writes the node's certificate, the CA's certificate and cluster.json again, for a
// server. If the key is damaged it writes a new one, which changes the node's ID; the
// caller moves the old file aside first.
func (f *Files) Reissue(ca *CA, c Cluster, node string) error {
	s := f.store
	if f.Key != nil {
		if exists(f.KeyPath()) {
			return f.Key
		}
		if err := s.createKey(); err != nil {
			return err
		}
	}
	nodeCert, err := s.signServer(ca, Identity{Node: node, Server: true}, c, nil)
	if err != nil {
		return err
	}
	state := f.state
	if state == nil || !state.Signer.Certificate.Equal(ca.certificate) {
		state = initialState(ca.certificate) // the node adopts the published state when it runs
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.save(state, nodeCert, c)
}
