"""The previous release as an oracle: the same programs and command lines must give the same results today."""
