package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newRepository() *cobra.Command {
	var keyFile string
	cmd := &cobra.Command{
		Use:     "repository [NAME LOCATION]",
		Aliases: []string{"repositories"},
		Short:   "List the places for backups, or name one",
		Long: templates.LongDesc(`
			List the places for backups, or name one: a folder of this machine or of another, or a bucket.
			Claims that name none use the one called default.

			A new one gets a key, which is printed. One that is named again keeps its key.`),
		Example: templates.Examples(`
			troupe volume repository default /srv/backups
			troupe volume repository cellar n3:/srv/backups

			# With AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and perhaps AWS_REGION set
			troupe volume repository away s3:https://s3.example.com/bucket/troupe

			# In a new cluster, to restore what the old one had
			troupe volume repository default /srv/backups --key-file key.txt`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			switch len(args) {
			case 0:
				return v.listRepositories(ctx)
			case 2:
				return v.setRepository(ctx, args[0], args[1], keyFile)
			}
			return errors.New("say a name and a location: troupe volume repository default /srv/backups")
		}),
	}
	cmd.Flags().StringVar(&keyFile, "key-file", "", "A file with the key that backups there are sealed with")
	return cmd
}

func (v *volumes) repositories() sdk.Objects[*corev1.Secret] {
	return sdk.For[*corev1.Secret](v.client).Namespace(metav1.NamespaceSystem)
}

func checkRepository(name string) error {
	if len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("%q is no name of a repository, which has small letters, digits and dashes: \"troupe volume repository NAME LOCATION\" names a place", name)
	}
	return nil
}

func (v *volumes) listRepositories(ctx context.Context) error {
	rows := [][]string{{"NAME", "LOCATION"}}
	for s, err := range v.repositories().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return err
		}
		if name, ok := strings.CutPrefix(s.Name, persistent.RepositoryPrefix); ok {
			rows = append(rows, []string{name, string(s.Data[persistent.Location])})
		}
	}
	return printTable(v.Out, rows)
}

func (v *volumes) setRepository(ctx context.Context, name, location, keyFile string) error {
	here, err := v.client.Version(ctx)
	key, unread := readKey(keyFile)
	if err := errors.Join(err, unread, checkRepository(name)); err != nil {
		return err
	}
	if strings.HasPrefix(location, "/") {
		location = here.Node + ":" + location
	}
	s := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: persistent.RepositoryPrefix + name}, Type: persistent.RepositoryType,
		Data: map[string][]byte{persistent.Location: []byte(location), persistent.Key: key},
	}
	for key, variable := range map[string]string{persistent.AccessKey: "AWS_ACCESS_KEY_ID", persistent.SecretKey: "AWS_SECRET_ACCESS_KEY", persistent.Region: "AWS_REGION"} {
		if strings.HasPrefix(location, "s3:") {
			s.Data[key] = []byte(os.Getenv(variable))
		}
	}
	if err := v.tryRepository(ctx, s); err != nil {
		return err
	}
	switch _, err = v.repositories().Create(ctx, s, metav1.CreateOptions{}); {
	case apierrors.IsAlreadyExists(err):
		_, err = v.repositories().Modify(ctx, s.Name, func(was *corev1.Secret) error {
			if keyFile != "" && !bytes.Equal(was.Data[persistent.Key], key) {
				return fmt.Errorf("repository %s has another key, which would be lost: choose another name, or \"troupe delete secret -n kube-system %s\" first", name, s.Name)
			}
			s.Data[persistent.Key] = was.Data[persistent.Key]
			was.Data = s.Data
			return nil
		})
	case err == nil && keyFile == "":
		defer fmt.Fprintf(v.Out, "Keep its key outside the cluster; no backup can be read without it: %s\n", key)
	}
	if err == nil {
		fmt.Fprintf(v.Out, "repository %s is at %s\n", name, location)
	}
	return err
}

// tryRepository finds a wrong address now, and not at night.
func (v *volumes) tryRepository(ctx context.Context, s *corev1.Secret) error {
	r, node, err := persistent.RepositoryOf(s, "_") // which no namespace is called
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := v.client.On(node).Backups(ctx, r); err != nil {
		return fmt.Errorf("%s cannot be used: %w", s.Data[persistent.Location], err)
	}
	return nil
}

// readKey reads one as any editor saves it; without a file it is a new one.
func readKey(file string) ([]byte, error) {
	if file == "" {
		return []byte(rand.Text()), nil
	}
	text, err := os.ReadFile(file)
	if err == nil {
		text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	}
	if err == nil && (!utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0) {
		err = errors.New("a key is text: save it as UTF-8")
	}
	if err != nil {
		return nil, fmt.Errorf("--key-file: %w", err)
	}
	return bytes.TrimSpace(text), nil
}
