package volume

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

type repositoryOptions struct {
	keyFile, caFile        string
	readOnly, reinitialize bool
	showKey                bool
	of                     string
}

func (v *volumes) newRepository() *cobra.Command {
	var o repositoryOptions
	cmd := &cobra.Command{
		Use:     "repository [NAME [LOCATION]]",
		Aliases: []string{"repositories"},
		Short:   "List, add or update backup repositories",
		Long: templates.LongDesc(`
			Without arguments, list the backup repositories. With NAME and LOCATION, add or update one. A
			location is a directory on this node, a directory on another node (NODE:PATH), or an S3 bucket.

			Each local PVC is then backed up daily, and the command lists those PVCs with their sizes. PVCs that
			specify no repository use the one named default, or else the oldest writable one that
			snapshots.repository does not name.

			The list shows the size of the backups of the state and of this cluster's volumes, as of the daily
			maintenance, which frees the space of expired backups.

			A new repository gets an encryption key, which the command prints. An updated repository keeps
			its key. The location is verified first: a file is written and read back, and the key must
			decrypt any existing backups.

			--show-key prints the key again. Each PVC's backups have a password of their own, which is derived
			from the key. With --of, the command prints that password, for Kopia's CLI.

			S3 keys are taken from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN. If these
			are not set, each node uses its own credentials from the default AWS credential chain.`),
		Example: templates.Examples(`
			# Add a directory on this node, and one on node n3
			troupe volume repository default /srv/backups
			troupe volume repository second n3:/srv/backups

			# Add an existing S3 bucket
			troupe volume repository offsite s3:https://s3.example.com/bucket/troupe

			# In a new cluster, add the repository of the old cluster to restore from it
			troupe volume repository default /srv/backups --key-file key.txt

			# Print the key, and the password of the PVC data
			troupe volume repository default --show-key
			troupe volume repository default --show-key --of data`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			if o.showKey {
				return v.showKey(ctx, args, o.of)
			}
			if o.of != "" {
				return errors.New("--of needs --show-key")
			}
			switch len(args) {
			case 0:
				return v.listRepositories(ctx)
			case 2:
				return v.setRepository(ctx, args[0], args[1], o)
			}
			return errors.New("specify a name and a location, for example \"troupe volume repository default /srv/backups\"")
		}),
	}
	cmd.Flags().StringVar(&o.keyFile, "key-file", "", "File with the repository's encryption key (default a newly generated key)")
	cmd.Flags().StringVar(&o.caFile, "ca-file", "", "PEM file with the CA certificates of the S3 endpoint (default the CAs that each node trusts)")
	cmd.Flags().BoolVar(&o.readOnly, "read-only", false, "Only restore from this repository; nothing is written to it")
	cmd.Flags().BoolVar(&o.reinitialize, "reinitialize", false, "Start an empty repository at a location whose backups are gone")
	cmd.Flags().BoolVar(&o.showKey, "show-key", false, "Print the key of the repository NAME")
	cmd.Flags().StringVar(&o.of, "of", "", "With --show-key, print the password of this PVC's backups instead, as NAME or NAMESPACE/NAME")
	return cmd
}

func (v *volumes) repositories() sdk.Objects[*corev1.Secret] {
	return sdk.For[*corev1.Secret](v.client).Namespace(metav1.NamespaceSystem)
}

func (v *volumes) allRepositories(ctx context.Context) (all []*corev1.Secret, err error) {
	for s, err := range v.repositories().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(s.Name, persistent.RepositoryPrefix) {
			all = append(all, s)
		}
	}
	return all, nil
}

func (v *volumes) noteReadOnly(s *corev1.Secret) {
	if persistent.RepositoryStatusOf(s).ReadOnly {
		fmt.Fprintf(v.ErrOut, "Repository %s is read-only: no backups are written to it until you add it again without --read-only.\n", persistent.RepositoryName(s))
	}
}

// setRepository verifies a backup location, and stores it with its encryption key in a Secret in kube-system.
func (v *volumes) setRepository(ctx context.Context, name, location string, o repositoryOptions) error {
	localAgent, err := v.client.Version(ctx)
	key, keyErr := readKey(o.keyFile)
	if err := errors.Join(err, keyErr, persistent.CheckRepositoryName(name)); err != nil {
		return err
	}
	if strings.HasPrefix(location, "/") {
		location = localAgent.Node + ":" + location
	}
	secret := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: persistent.RepositoryPrefix + name}, Type: persistent.RepositoryType,
		Data: map[string][]byte{persistent.Location: []byte(location), persistent.Key: key},
	}
	if persistent.NodeOf(location) == "" {
		v.addS3Credentials(secret)
	}
	if o.caFile != "" {
		if err := addCACertificates(secret, o.caFile); err != nil {
			return fmt.Errorf("--ca-file: %w", err)
		}
	}
	existing, err := v.repositories().Get(ctx, secret.Name, metav1.GetOptions{})
	isNew := apierrors.IsNotFound(err)
	switch {
	case isNew:
	case err != nil:
		return err
	case o.keyFile != "" && !bytes.Equal(bytes.TrimSpace(existing.Data[persistent.Key]), key):
		return errOtherKey(existing)
	default:
		secret.Data[persistent.Key] = existing.Data[persistent.Key]
		if !o.reinitialize {
			secret.Annotations = existing.Annotations
		}
	}
	status, err := v.verifyRepository(ctx, secret, o, isNew)
	if err != nil {
		return fmt.Errorf("%s cannot be used: %w", location, err)
	}
	if err := v.saveRepository(ctx, secret, status); err != nil {
		return err
	}
	fmt.Fprintf(v.Out, "repository %s is at %s\n", name, location)
	v.noteReadOnly(secret)
	v.reportBackups(ctx, secret) // before the key, which scripts take from the end of the output
	if isNew && o.keyFile == "" {
		fmt.Fprintf(v.Out, "Keep its key outside the cluster; no backup can be read without it: %s\n", key)
	}
	return nil
}

// addS3Credentials copies the AWS variables of this process into s.
func (v *volumes) addS3Credentials(s *corev1.Secret) {
	s.Data[persistent.Region] = []byte(cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")))
	s.Data[persistent.AccessKey], s.Data[persistent.SecretKey] = []byte(os.Getenv("AWS_ACCESS_KEY_ID")), []byte(os.Getenv("AWS_SECRET_ACCESS_KEY"))
	if token := os.Getenv("AWS_SESSION_TOKEN"); token != "" && len(s.Data[persistent.AccessKey]) > 0 {
		s.Data[persistent.SessionToken] = []byte(token)
		fmt.Fprintln(v.ErrOut, "Warning: backups fail once AWS_SESSION_TOKEN expires. For scheduled backups, give the nodes a role or profile and add the repository without keys.")
	}
}

// addCACertificates copies the certificates in a PEM file into s, without any private key beside them.
func addCACertificates(s *corev1.Secret, file string) error {
	if !strings.HasPrefix(persistent.LocationOf(s), "s3:https://") {
		return errors.New("the location must start with s3:https://")
	}
	certificates, err := cert.CertsFromFile(file)
	if err != nil {
		return err
	}
	s.Data[persistent.CACertificates], err = cert.EncodeCertificates(certificates...)
	return err
}

// verifyRepository has the connected server check the location and key of s, and returns the status to store.
// Adding an existing repository again makes its state backup due, unless it has only other clusters' snapshots.
func (v *volumes) verifyRepository(ctx context.Context, s *corev1.Secret, o repositoryOptions, isNew bool) (status persistent.RepositoryStatus, err error) {
	r, _, err := persistent.RepositoryOf(s, persistent.StatePath)
	if err != nil {
		return status, err
	}
	defer output.Await(v.ErrOut, "a node to write and read a test file at %s", persistent.LocationOf(s))()
	verifying, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	verified, err := v.client.VerifyRepository(verifying, &messages.VerifyRepository{Repository: r, ReadOnly: o.readOnly})
	if err != nil {
		return status, err
	}
	if verified.Created && (o.keyFile != "" || !isNew) {
		fmt.Fprintf(v.ErrOut, "Warning: %s held no backups; an empty repository was created there.\n", persistent.LocationOf(s))
	}
	status = persistent.RepositoryStatus{Initialized: true, ReadOnly: o.readOnly}
	thisCluster, err := v.clusterUID(ctx)
	// With only other clusters' snapshots there, a restore is likely. Attached postpones the next state backup.
	if all := verified.StateBackups; len(all) > 0 && !slices.ContainsFunc(all, func(b *messages.Backup) bool { return b.ClusterUid == thisCluster }) {
		status.Attached = time.Now()
	}
	return status, err
}

// saveRepository creates s, or updates a repository that has the same key.
func (v *volumes) saveRepository(ctx context.Context, s *corev1.Secret, status persistent.RepositoryStatus) error {
	persistent.SetRepositoryStatus(s, status)
	_, err := v.repositories().Create(ctx, s, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		_, err = v.repositories().Modify(ctx, s.Name, func(existing *corev1.Secret) error {
			if !persistent.SameKey(existing, s) {
				return errOtherKey(existing)
			}
			existing.Data = s.Data
			persistent.SetRepositoryStatus(existing, status)
			return nil
		})
	}
	return err
}

func errOtherKey(s *corev1.Secret) error {
	return fmt.Errorf("repository %s has a different key, which would be lost: choose another name, or run \"troupe delete secret -n kube-system %s\" first", persistent.RepositoryName(s), s.Name)
}

// readKey reads a repository key from a UTF-8 or UTF-16 file. If file is empty, it generates a key.
func readKey(file string) ([]byte, error) {
	if file == "" {
		return []byte(rand.Text()), nil
	}
	text, err := os.ReadFile(file)
	if err == nil {
		text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	}
	if err == nil && (!utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0) {
		err = errors.New("the key must be text: save the file as UTF-8")
	}
	if err != nil {
		return nil, fmt.Errorf("--key-file: %w", err)
	}
	return bytes.TrimSpace(text), nil
}
