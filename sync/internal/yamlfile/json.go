package yamlfile

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strconv"
)

var (
	jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// onlyInJSON matches what the YAML parser refuses or reads differently: \/, surrogate pairs, and some characters.
	onlyInJSON = regexp.MustCompile(`\\/|\\u[dD]|[\x{7f}-\x{9f}\x{2028}\x{2029}\x{feff}\x{fffe}\x{ffff}]`)
)

// adaptJSON returns YAML with the meaning and the line numbers of a JSON text. It returns any other text unchanged.
func adaptJSON(data []byte) []byte {
	if !json.Valid(data) {
		return data
	}
	text := bytes.ReplaceAll(data, []byte("\t"), []byte(" ")) // no string has a raw tab
	return jsonString.ReplaceAllFunc(text, func(quoted []byte) []byte {
		var value string
		if !onlyInJSON.Match(quoted) || json.Unmarshal(quoted, &value) != nil {
			return quoted
		}
		return strconv.AppendQuoteToASCII(nil, value)
	})
}
