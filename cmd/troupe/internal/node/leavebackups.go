package node

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/sdk"
)

const repositoryListTimeout = 5 * time.Second

// warnOfRepositories prints a warning for each backup repository that is a directory on node.
func warnOfRepositories(ctx context.Context, c *sdk.Client, node string, stderr io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, repositoryListTimeout)
	defer cancel()
	for secret, err := range sdk.For[*corev1.Secret](c).Namespace(metav1.NamespaceSystem).All(ctx, metav1.ListOptions{}) {
		if err != nil { // the socket of a worker node has no permission to list Secrets
			fmt.Fprintf(stderr, "Backup repositories were not checked. If \"troupe volume repository\" on a server lists a directory on %s, move those backups.\n", node)
			return
		}
		location := persistent.LocationOf(secret)
		if !strings.HasPrefix(secret.Name, persistent.RepositoryPrefix) || persistent.NodeOf(location) != node {
			continue
		}
		name := persistent.RepositoryName(secret)
		update := "troupe volume repository " + name + " NODE:/DIRECTORY"
		if persistent.RepositoryStatusOf(secret).ReadOnly {
			update += " --read-only"
		}
		fmt.Fprintf(stderr, "Warning: backup repository %s is at %q, which is unreachable once the node has left. Copy that directory to another node, and run %q.\n", name, location, update)
	}
}
