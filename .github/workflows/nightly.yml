name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The compatibility tests check out earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: | # The tests store data with 3.11. The last version is the default.
            3.11
            3.14t
            3.15
            3.14
          cache: pip
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2 # It installs the S3 server.
      - name: Run the tests as root, which virtual hosts need
        run: sudo --preserve-env env "PATH=$PATH" .ci/nightly
