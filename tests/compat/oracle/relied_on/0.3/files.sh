# What jobs that read and write files could rely on in release 0.3.

## preparation
printf 'def map(x):\n    yield str(x), 1\n' > items.py
printf 'id,name\n2,b\n,e\n1,a\n' > left.csv
printf 'id,size\n1,10\n,30\n' > right.csv

## a join matches empty keys
tasksprint submit mapreduce join left.csv right.csv --parts 1 --output joined

## a JSON file with an array on each line
printf '[1, 2]\n[3]\n' > arrays.json
tasksprint submit mapreduce items.py arrays.json --parts 1 --output arrays

## a job has a function of its own that is named map_table
printf 'def map_table(text):\n    return text.upper()\n\ndef map(line):\n    yield map_table(line), 1\n' > named.py
echo word > word.txt
tasksprint submit mapreduce named.py word.txt --parts 1 --output named

## a directory has files with the names of a table's metadata
mkdir -p corpus/metadata
echo word > corpus/a.txt
echo '{}' > corpus/metadata/v1.metadata.json
tasksprint submit wordcount corpus --output corpus-words

## a Hudi table to which rows were only appended
mkdir -p hudi/.hoodie
echo word > hudi/a.txt
touch hudi/.hoodie/hoodie.properties
tasksprint submit wordcount hudi --output hudi-words

## a mapper reads several small files
mkdir small
echo a > small/1; echo b > small/2
tasksprint submit mapreduce small --mapper 'tr a-z A-Z' --parts 1 --output mapped

## a mapper gets the values of --env
tasksprint submit mapreduce word.txt --mapper 'echo $WORD' --env WORD=value --parts 1 --output variable

## a table of two files is sorted
printf 'id,name\n3,c\n' > more.csv
tasksprint submit mapreduce sort left.csv more.csv --output-format csv --parts 1 --output sorted
