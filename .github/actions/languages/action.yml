name: Languages
description: Installs micromamba, and the versions of the languages that .ci/steps.sh requires, in a container of Debian.

inputs:
  full:
    description: Also Go, Java and Maven, which only .ci/full needs.
    default: "false"

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    # The builds of setup-python are for Ubuntu. The venv keeps conda-forge's other programs from hiding Debian's.
    - shell: bash
      run: |
        micromamba create --quiet --yes --prefix /opt/conda-python --channel conda-forge "python=$(<.python-version)"
        /opt/conda-python/bin/python3 -m venv /opt/python
        echo /opt/python/bin >>"$GITHUB_PATH"
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - if: inputs.full == 'true'
      uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - if: inputs.full == 'true'
      uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - if: inputs.full == 'true'
      shell: bash
      env:
        VERSION: 3.10.3
        SHA512: 7d3df2acfb4fd2a6e0e2bd19509e336484cc7c205e6c26bdba4cf5656a6513ee64d97e8de0350eb484b8e905c9b4b0058b9a14086293fed788599b593a3c16ff
      run: |
        cd /opt
        curl --fail --silent --show-error --location --output maven.tar.gz \
          "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$VERSION/apache-maven-$VERSION-bin.tar.gz"
        sha512sum --check <<<"$SHA512  maven.tar.gz"
        tar -xzf maven.tar.gz
        echo "/opt/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
