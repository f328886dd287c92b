package cluster

import (
	"crypto/x509"
	"fmt"
	"io"
	"maps"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/troupe-sh/troupe/internal/serverlist"
)

// This file implements "troupe kubeconfig --merge".

// mergeCredential adds c to the file that "kubectl config" would modify, and makes it the current context.
// It also converts the server lists in all of the user's files, because Java clients reject a file with an array.
func mergeCredential(c *credential, paths *clientcmd.PathOptions, log io.Writer) error {
	existing, err := paths.GetStartingConfig()
	if err != nil {
		return fmt.Errorf("your kubeconfig: %w", err)
	}
	names := namesAmong(existing, c)
	added := c.kubeconfig(names, serverlist.Object)
	// The namespace and the proxy are the user's own settings.
	if replaced := existing.Contexts[names.context]; replaced != nil {
		added.Contexts[names.context].Namespace = replaced.Namespace
	}
	if replaced := existing.Clusters[names.cluster]; replaced != nil {
		added.Clusters[names.cluster].ProxyURL = replaced.ProxyURL
	}
	destination := paths.GetDefaultFilename()
	caller := sudoCaller()
	created := caller.missingInOwnDirectory(destination)
	err = editKubeconfig(destination, func(config *clientcmdapi.Config) {
		convertServerLists(config)
		maps.Copy(config.Clusters, added.Clusters)
		maps.Copy(config.AuthInfos, added.AuthInfos)
		maps.Copy(config.Contexts, added.Contexts)
		config.CurrentContext = added.CurrentContext
	})
	if err == nil {
		err = caller.takeOwnership(created)
	}
	if err != nil {
		return fmt.Errorf("your kubeconfig: %w", err)
	}
	for _, file := range paths.GetLoadingPrecedence() {
		if err := repairKubeconfig(file); err != nil {
			fmt.Fprintf(log, "Warning: Java clients cannot read %s, and its extension %s could not be converted: %v\n", file, serverlist.Array, err)
		}
	}
	fmt.Fprintf(log, "%s: the current context is %s\n", destination, added.CurrentContext)
	caller.reportOwner(log, destination)
	return nil
}

// namesAmong returns names for c's entries that replace no other cluster's. Clusters can share a name,
// because it defaults to that of the first node.
func namesAmong(existing *clientcmdapi.Config, c *credential) entryNames {
	const suffixLength = 8
	name, id := c.issued.GetCluster(), clusterID(c.issued.GetCa())
	usual := prefixedNames(name, c.user)
	distinct := prefixedNames(fmt.Sprintf("%s-%.*s", name, suffixLength, id), c.user)
	if existing.Clusters[distinct.cluster] != nil {
		return distinct
	}
	entry := existing.Clusters[usual.cluster]
	if entry == nil {
		return usual
	}
	sameCluster := clusterID(firstCertificate(entry.CertificateAuthorityData)) == id
	sameAddress := entry.Server == c.serverURL() // such as a cluster that was purged and created again
	if sameCluster || sameAddress {
		return usual
	}
	return distinct
}

// clusterID returns the ID that all CAs of a Troupe cluster have as their URI's host, or "" for another certificate.
func clusterID(caDER []byte) string {
	ca, err := x509.ParseCertificate(caDER)
	if err != nil || len(ca.URIs) == 0 {
		return ""
	}
	return ca.URIs[0].Host
}

// repairKubeconfig applies [convertServerLists] to a file. It writes only a file that needs the conversion.
func repairKubeconfig(file string) error {
	config, err := clientcmd.LoadFromFile(file)
	if err != nil || !convertServerLists(config) { // KUBECONFIG can name files that do not exist
		return nil
	}
	return editKubeconfig(file, func(config *clientcmdapi.Config) { convertServerLists(config) })
}

// convertServerLists replaces each [serverlist.Array] with a [serverlist.Object].
func convertServerLists(config *clientcmdapi.Config) (changed bool) {
	for _, cluster := range config.Clusters {
		array, found := cluster.Extensions[string(serverlist.Array)].(*runtime.Unknown)
		if !found {
			continue
		}
		servers, err := serverlist.Array.Decode(array.Raw)
		if err != nil { // Troupe did not write it
			continue
		}
		setServers(cluster, serverlist.Object, servers)
		delete(cluster.Extensions, string(serverlist.Array))
		changed = true
	}
	return changed
}
