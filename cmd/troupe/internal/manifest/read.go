package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/cli-runtime/pkg/resource"

	"github.com/troupe-sh/troupe/api/checkreport"
)

// stdinSource is kubectl's name for standard input.
const stdinSource = "STDIN"

// read returns the objects in files, as "troupe apply" reads them. The findings are a rejected item for
// each document that is not an object, and a warned one for each file that repeats a key.
func read(files resource.FilenameOptions, stdin io.Reader) (documents []checkreport.Document, findings []checkreport.Item, err error) {
	builder := resource.NewLocalBuilder().Unstructured().Schema(typeValidator{}).ContinueOnError()
	piped := map[string][]byte{} // a pipe can be read only once, and repeatedKeyFindings needs its text too
	names := files.Filenames
	files.Filenames = nil
	for _, name := range names {
		source, text, err := readPipe(name, stdin)
		switch {
		case err != nil:
			return nil, nil, err
		case source == "":
			files.Filenames = append(files.Filenames, name)
		default:
			piped[source] = text
			decoder := unicode.BOMOverride(unicode.UTF8.NewDecoder()) // also accepts UTF-16 with a byte order mark
			builder.Stream(transform.NewReader(bytes.NewReader(text), decoder), source)
		}
	}
	const enforceNamespace = false
	result := builder.FilenameParam(enforceNamespace, &files).Flatten().Do()
	if err := result.Err(); err != nil {
		return nil, nil, err
	}
	err = result.Visit(func(info *resource.Info, err error) error {
		if err != nil {
			return err
		}
		text, err := json.Marshal(info.Object)
		if err == nil {
			documents = append(documents, checkreport.Document{Source: info.Source, Object: text})
		}
		return err
	})
	if err != nil {
		for _, err := range utilerrors.Flatten(utilerrors.NewAggregate([]error{err})).Errors() {
			text := withoutValidateFlag.Replace(err.Error())
			if strings.HasPrefix(text, "error parsing ") { // the builder gives up on the file
				text += " (lines count from the start of the document; the file's later documents were not checked)"
			}
			findings = append(findings, checkreport.Item{Result: checkreport.Rejected, Errors: []string{text}})
		}
	}
	if len(documents)+len(findings) == 0 {
		return nil, nil, errors.New("the input has no objects: check the path, and add -R for subdirectories")
	}
	return documents, append(findings, repeatedKeyFindings(documents, piped)...), nil
}

// readPipe returns the text of standard input or of a pipe. For any other name, source is empty.
func readPipe(name string, stdin io.Reader) (source string, text []byte, err error) {
	if name == "-" {
		text, err = io.ReadAll(stdin)
		return stdinSource, text, err
	}
	if info, err := os.Stat(name); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		return "", nil, nil // the builder reports a missing file
	}
	text, err = os.ReadFile(name)
	return name, text, err
}

// typeValidator rejects a document without a type. The decoder's own error would quote the document, which can be a secret.
type typeValidator struct{}

// ValidateBytes implements [resource.ContentValidator].
func (v typeValidator) ValidateBytes(data []byte) error {
	var t metav1.TypeMeta
	if json.Unmarshal(data, &t) != nil || t.APIVersion == "" || t.Kind == "" {
		return errors.New("a document has no apiVersion or no kind: add them, or keep files that are not manifests elsewhere")
	}
	if t.Kind != "List" {
		return nil
	}
	var list struct{ Items []json.RawMessage }
	err := json.Unmarshal(data, &list)
	for _, item := range list.Items {
		err = cmp.Or(err, v.ValidateBytes(item))
	}
	return err
}

// withoutValidateFlag removes what the builder adds to the error of a validator. This command has no such flag.
var withoutValidateFlag = strings.NewReplacer("; if you choose to ignore these errors, turn validation off with --validate=false", "", "error validating data: ", "")
