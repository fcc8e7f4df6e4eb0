package downloads

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"go.yaml.in/yaml/v4"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/gitopsd/gitopsd/sync/render"
)

const (
	chartMediaType = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
	indexFile      = "/index.yaml"
)

func isOCI(address string) bool { return strings.HasPrefix(address, "oci://") }

// selectVersion returns the index of the version that is wanted, or else of the newest one in that range.
func selectVersion(versions []string, want string) (int, error) {
	if i := slices.Index(versions, want); i >= 0 {
		return i, nil
	}
	best, newest := -1, new(semver.Version)
	if constraint, err := semver.NewConstraint(want); err == nil {
		for i, text := range versions {
			v, err := semver.NewVersion(strings.ReplaceAll(text, "_", "+"))
			if err == nil && constraint.Check(v) && (best < 0 || v.GreaterThan(newest)) {
				best, newest = i, v
			}
		}
	}
	if best < 0 {
		return 0, fmt.Errorf("none of its %d versions matches %s", len(versions), want)
	}
	return best, nil
}

// fetchIndexed downloads a chart from an HTTP repository.
func (c Cache) fetchIndexed(ctx context.Context, r render.Remote) (got render.Download, err error) {
	base, err := url.Parse(strings.TrimSuffix(r.URL, "/") + indexFile)
	if err != nil || r.Name == "" {
		return got, errors.New("use an oci:// reference, or an https:// repository with the chart's name")
	}
	data, err := c.get(ctx, r, base.String(), maxIndex)
	if err != nil {
		return got, err
	}
	entries, err := parseIndex(data, r.Name)
	if err != nil {
		return got, err
	}
	var versions []string
	for _, e := range entries {
		versions = append(versions, e.Version)
	}
	i := slices.IndexFunc(entries, func(e indexEntry) bool { return "sha256:"+e.Digest == r.Digest })
	if i < 0 {
		if i, err = selectVersion(versions, r.Version); err != nil {
			return got, err
		}
	}
	if len(entries[i].URLs) == 0 {
		return got, errors.New("the repository's index has no URL for the chart")
	}
	address, err := base.Parse(entries[i].URLs[0])
	if err != nil {
		return got, errors.New("the repository's index has an invalid URL for the chart")
	}
	if isOCI(address.String()) {
		r.URL = strings.TrimSuffix(address.String(), ":"+entries[i].Version)
		r.Version = entries[i].Version
		return c.fetchOCI(ctx, r)
	}
	if data, err = c.get(ctx, r, address.String(), maxSize); err != nil {
		return got, err
	}
	got.Digest = digestOf(data)
	if err = verify(got.Digest, r.Digest, "the pinned one"); err == nil && r.Digest == "" && entries[i].Digest != "" {
		err = verify(got.Digest, "sha256:"+strings.TrimPrefix(entries[i].Digest, "sha256:"), "that in the index")
	}
	if err == nil {
		got.Files, err = unpackChart(data)
	}
	return got, err
}

type indexEntry struct {
	Version string   `yaml:"version"`
	Digest  string   `yaml:"digest"`
	URLs    []string `yaml:"urls"`
}

var errNoChart = errors.New("the repository has no such chart")

// parseIndex returns the versions of one chart. Of an index as Helm writes it, only that chart's lines are parsed,
// because a large one would need a gigabyte.
func parseIndex(data []byte, name string) ([]indexEntry, error) {
	var asJSON struct{ Entries map[string]json.RawMessage }
	if json.Unmarshal(data, &asJSON) == nil { // from `helm repo index --json`
		var entries []indexEntry
		if json.Unmarshal(asJSON.Entries[name], &entries) != nil || len(entries) == 0 {
			return nil, errNoChart
		}
		return entries, nil
	}
	if _, rest, found := bytes.Cut(data, []byte("\n  "+name+":\n")); found {
		data = []byte("entries:\n  " + name + ":\n")
		for line := range bytes.Lines(rest) {
			if !bytes.HasPrefix(line, []byte("   ")) && !bytes.HasPrefix(line, []byte("  -")) && len(bytes.TrimSpace(line)) > 0 {
				break
			}
			data = append(data, line...)
		}
	}
	const maxParsed = 8 << 20
	var index struct {
		Entries map[string][]indexEntry `yaml:"entries"`
	}
	if len(data) > maxParsed {
		return nil, fmt.Errorf("%w, or its index is too large for the unusual layout that it has", errNoChart)
	}
	if yaml.Unmarshal(data, &index) != nil {
		return nil, errors.New("index.yaml is not the index of a chart repository")
	}
	if len(index.Entries[name]) == 0 {
		return nil, errNoChart
	}
	return index.Entries[name], nil
}

func (c Cache) fetchOCI(ctx context.Context, r render.Remote) (got render.Download, err error) {
	repository, err := remote.NewRepository(strings.TrimPrefix(r.URL, "oci://"))
	if err != nil {
		return got, err
	}
	host := repository.Reference.Registry
	client := &auth.Client{Client: &http.Client{Transport: c}, Cache: auth.NewCache()}
	if r.Login != nil {
		user, password := r.Login(host)
		client.Credential = auth.StaticCredential(host, auth.Credential{Username: user, Password: password})
	}
	repository.Client, repository.PlainHTTP = client, c.isPlain(host)
	descriptor, err := resolveVersion(ctx, repository, r)
	if err != nil {
		return got, err
	}
	fetch := func(d ocispec.Descriptor) ([]byte, error) { // it verifies the digest
		if d.Size > maxSize {
			return nil, fmt.Errorf("it has more than %d MiB", maxSize>>20)
		}
		return content.FetchAll(ctx, repository, d)
	}
	data, err := fetch(descriptor)
	if err != nil {
		return got, err
	}
	var m ocispec.Manifest
	_ = json.Unmarshal(data, &m) // it then has no layer
	i := slices.IndexFunc(m.Layers, func(d ocispec.Descriptor) bool { return d.MediaType == chartMediaType })
	if i < 0 {
		return got, errors.New("it is not a Helm chart")
	}
	if data, err = fetch(m.Layers[i]); err != nil {
		return got, err
	}
	got.Digest = descriptor.Digest.String()
	got.Files, err = unpackChart(data)
	return got, err
}

// resolveVersion returns the manifest of a digest or tag, or else of the newest tag in a range such as 1.2 or 1.X.
func resolveVersion(ctx context.Context, repository *remote.Repository, r render.Remote) (ocispec.Descriptor, error) {
	found, err := repository.Resolve(ctx, cmp.Or(r.Digest, strings.ReplaceAll(r.Version, "+", "_")))
	_, notExact := semver.StrictNewVersion(r.Version)
	_, notRange := semver.NewConstraint(r.Version)
	isMissing := errors.Is(err, errdef.ErrNotFound) || errors.Is(err, errdef.ErrInvalidReference)
	if !isMissing || r.Digest != "" || notExact == nil || notRange != nil {
		return found, err
	}
	var tags []string
	if err := repository.Tags(ctx, "", func(page []string) error { tags = append(tags, page...); return ctx.Err() }); err != nil {
		return found, err
	}
	i, err := selectVersion(tags, r.Version)
	if err != nil {
		return found, err
	}
	return repository.Resolve(ctx, tags[i])
}

// unpackChart returns the files of a chart's archive, without its top directory.
func unpackChart(data []byte) (map[string][]byte, error) {
	unzipped, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("unpack the chart: %w", err)
	}
	var set fileSet
	for archive := tar.NewReader(io.LimitReader(unzipped, 2*maxSize)); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return set.files, nil
		}
		if err == nil && header.Typeflag == tar.TypeReg {
			_, name, _ := strings.Cut(header.Name, "/")
			err = set.add(name, header.Size, func() ([]byte, error) { return io.ReadAll(archive) })
		}
		if err != nil {
			return nil, fmt.Errorf("unpack the chart: %w", err)
		}
	}
}
